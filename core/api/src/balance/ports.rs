//! The instances that a name asks for by a tag or a named port, and the ports that it leads to.

use serde_json::Value;

/// The tag and the port in a name. The tag `[TAG.]NAME.port` also selects the instances with a port of that name.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TagAndPort<'a> {
    /// The labels left of the service.
    pub tag: Option<&'a str>,
    /// The name of a port.
    pub port: Option<&'a str>,
}

impl<'a> TagAndPort<'a> {
    /// Reads a tag that names a port as that port. `None`: it names none.
    pub fn in_tag(tag: &'a str) -> Option<Self> {
        let labels = tag.strip_suffix(".port")?;
        let (tag, port) = labels.rsplit_once('.').map_or((None, labels), |it| (Some(it.0), it.1));
        Some(Self { tag, port: Some(port) })
    }

    /// `None`: the name does not ask for an instance. `Some(None)`: it asks for its default port.
    pub fn port_of(
        self,
        has_tag: &impl Fn(&str) -> bool,
        port_named: &impl Fn(&str) -> Option<i64>,
    ) -> Option<Option<i64>> {
        if let Some(tag) = self.tag.filter(|it| !has_tag(it)) {
            let named = Self::in_tag(tag).filter(|_| self.port.is_none())?;
            return named.port_of(has_tag, port_named);
        }
        self.port.map_or(Some(None), |it| port_named(it).map(Some))
    }
}

/// Finds a port in the field `Ports` of an instance. Upper and lower case are equal.
pub fn port_named(ports: &Value, name: &str) -> Option<i64> {
    let has_name =
        |it: &&Value| it["Name"].as_str().is_some_and(|it| it.eq_ignore_ascii_case(name));
    ports.as_array()?.iter().find(has_name)?["Port"].as_i64()
}
