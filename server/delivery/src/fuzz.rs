//! The private parsers of this crate, for the fuzz targets.

use serde_json::Map;
use tribune_base::time::WallTime;

use crate::data::Data;
use crate::settings::{Kind, Settings, add_text};
use crate::template::{Options, Template};

/// Reads a text as a last good copy and as settings, and renders it as a template, with a few keys and a service.
pub fn delivery(text: &str) {
    _ = crate::copy::decode(text.as_bytes());
    let mut members = Map::new();
    // With a source, the settings would read a file of this machine.
    if add_text(text, &mut members).is_ok() && !format!("{members:?}").contains("source") {
        _ = Settings::from_members(Kind::Files, members.clone());
        _ = Settings::from_members(Kind::Variables, members);
    }
    if let Ok(template) = Template::parse(text, Options::default()) {
        let data = sample();
        let [first, second] = [0, 1].map(|_| template.render(&data, WallTime(0)).result);
        assert!(first == second, "a rendering has changed the next one");
    }
}

/// Data in the first format of the last good copy.
pub(crate) fn sample() -> Data {
    crate::copy::decode(include_bytes!("copy-1.json")).expect("each release reads the first format")
}
