//! The stylesheet and the scripts, which are part of the binary.

use tribune_base::hash::fnv1a;

/// A file that pages load.
#[derive(Debug, Eq, PartialEq)]
pub struct Asset {
    name: &'static str,
    /// Whether it is a script. Otherwise it is a stylesheet.
    pub is_script: bool,
    /// The content of the file.
    pub content: &'static str,
    /// The hash of the content.
    hash: u64,
}

/// The stylesheet of all pages.
pub static STYLE: Asset = Asset::new("ui", false, include_str!("../assets/ui.css"));

/// The script of all pages.
pub static SCRIPT: Asset = Asset::new("ui", true, include_str!("../assets/ui.js"));

/// The script of the editor.
pub static EDITOR: Asset = Asset::new("editor", true, include_str!("../assets/editor.js"));

/// The script that sets the theme before the page is drawn.
pub static THEME: Asset = Asset::new("theme", true, include_str!("../assets/theme.js"));

impl Asset {
    const fn new(name: &'static str, is_script: bool, content: &'static str) -> Self {
        Self { name, is_script, content, hash: fnv1a(content.as_bytes()) }
    }

    /// The name in URLs. It contains a hash of the content, so that browsers can keep the file forever.
    pub fn file_name(&self) -> String {
        format!("{}-{:08x}.{}", self.name, self.hash as u32, self.extension())
    }

    const fn extension(&self) -> &'static str {
        if self.is_script { "js" } else { "css" }
    }

    /// The asset that a URL names, and whether its content is the one that the URL was made for. During
    /// an upgrade, a page can come from a server with another release.
    pub fn find(file_name: &str) -> Option<(&'static Self, bool)> {
        let (name, extension) = file_name.rsplit_once('.')?;
        let (name, _) = name.rsplit_once('-')?;
        let found = [&STYLE, &SCRIPT, &EDITOR, &THEME]
            .into_iter()
            .find(|it| it.name == name && it.extension() == extension)?;
        Some((found, found.file_name() == file_name))
    }
}

#[test]
fn an_asset_is_found_by_its_name_and_by_that_of_another_release() {
    assert_eq!(Asset::find(&STYLE.file_name()), Some((&STYLE, true)));
    assert_eq!(Asset::find("ui-00000000.js"), Some((&SCRIPT, false)));
    assert_eq!(Asset::find("ui.js"), None);
    assert_eq!(Asset::find("other-00000000.js"), None);
}
