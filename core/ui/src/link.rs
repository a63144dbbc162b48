//! The URLs of pages.

use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode, utf8_percent_encode,
};

use crate::asset::Asset;
use crate::frame::Section;
use crate::page::AclKind;

/// The URLs of the pages of one datacenter.
///
/// They are relative to the page that contains them. Therefore a proxy can serve the web interface below
/// any path.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Links {
    /// The root of the web interface.
    root: String,
    /// The root of the datacenter.
    base: String,
}

impl Links {
    /// The links of a page whose path, below the root of the web interface, contains `depth` slashes.
    pub fn new(depth: usize, datacenter: &str) -> Self {
        let root = "../".repeat(depth);
        let base = format!("{root}{}/", segment(datacenter));
        Self { root, base }
    }

    /// The first page of a section.
    pub fn section(&self, section: Section) -> String {
        format!("{}{}", self.base, section.path())
    }

    /// The page of a service.
    pub fn service(&self, name: &str) -> String {
        format!("{}services/{}", self.base, segment(name))
    }

    /// The page of an instance.
    pub fn instance(&self, service: &str, node: &str, id: &str) -> String {
        format!("{}/instances/{}/{}", self.service(service), segment(node), segment(id))
    }

    /// The page of a node.
    pub fn node(&self, name: &str) -> String {
        format!("{}nodes/{}", self.base, segment(name))
    }

    /// The page of a key, or of a folder if it ends with a slash.
    pub fn key(&self, key: &[u8]) -> String {
        format!("{}kv/{}", self.base, key_path(key, false))
    }

    /// The page of a set of flags. `set` is empty or ends with a slash.
    pub(crate) fn flags(&self, set: &[u8]) -> String {
        format!("{}flags/{}", self.base, key_path(set, false))
    }

    /// The editor of a key.
    pub fn edit(&self, key: &[u8]) -> String {
        format!("{}kv/{}/edit", self.base, key_path(key, true))
    }

    /// The page that creates a key in a folder.
    pub(crate) fn create(&self, folder: &[u8]) -> String {
        format!("{}create", self.key(folder))
    }

    /// The results for a search.
    pub(crate) fn search(&self) -> String {
        format!("{}search", self.base)
    }

    /// The list of tokens, policies or other objects of access control.
    pub fn acl_list(&self, kind: AclKind) -> String {
        format!("{}acls/{}", self.base, kind.path())
    }

    /// The page of an object of access control.
    pub fn acl(&self, kind: AclKind, id: &str) -> String {
        // `create` is also a valid name of an auth method.
        format!("{}/{}", self.acl_list(kind), key_path(id.as_bytes(), false))
    }

    /// A backup of the datacenter.
    pub(crate) fn snapshot(&self) -> String {
        format!("{}snapshot", self.base)
    }

    /// The page that asks for a token, and then returns to the URL `next` below the root.
    pub(crate) fn sign_in(&self, next: &str) -> String {
        format!("{}sign-in?{}", self.root, form_encoded(&[("next", next)]))
    }

    /// The form that removes the token from the browser. Without `next`, it leads to the sign-in.
    pub(crate) fn sign_out(&self, next: &str) -> String {
        format!("{}sign-out?{}", self.root, form_encoded(&[("next", next)]))
    }

    /// The first page of another datacenter.
    pub fn datacenter(&self, name: &str) -> String {
        format!("{}{}/services", self.root, segment(name))
    }

    /// The status of another datacenter.
    pub(crate) fn status_of(&self, name: &str) -> String {
        format!("{}{}/{}", self.root, segment(name), Section::Status.path())
    }

    pub(crate) fn asset(&self, asset: &Asset) -> String {
        format!("{}assets/{}", self.base, asset.file_name())
    }
}

/// A name as one segment of a path.
pub fn segment(name: &str) -> String {
    utf8_percent_encode(name, UNRESERVED).to_string()
}

/// The id of an instance's element on the page of its node.
pub fn instance_anchor(id: &str) -> String {
    format!("i-{}", segment(id))
}

/// A key as a path. `is_followed`: another segment follows.
///
/// Browsers and servers normalize paths with empty segments, `.` and `..`, and the last segments `edit` and
/// `create` are the names of pages. The slashes next to such segments are escaped, so that the key does not
/// change.
pub fn key_path(key: &[u8], is_followed: bool) -> String {
    // This key has no slash to escape.
    if key == b"create" && !is_followed {
        return "%63reate".to_owned();
    }
    // Browsers remove these even if they are escaped. Other keys have an escape for this sign.
    if matches!(key, b"." | b"..") {
        return format!("={}", ".".repeat(key.len()));
    }
    let segments: Vec<_> = key.split(|it| *it == b'/').collect();
    let mut path = String::with_capacity(key.len());
    for (n, pair) in segments.windows(2).enumerate() {
        path.extend(percent_encode(pair[0], UNRESERVED));
        let is_last = n + 2 == segments.len();
        let is_special = |it: &[u8]| [b"".as_slice(), b".", b".."].contains(&it);
        let ends_folder = is_last && pair[1].is_empty() && !is_followed;
        let names_page =
            is_last && !is_followed && [b"edit".as_slice(), b"create"].contains(&pair[1]);
        let is_escaped = is_special(pair[0]) || is_special(pair[1]) && !ends_folder || names_page;
        path.push_str(if is_escaped { "%2F" } else { "/" });
    }
    path.extend(segments.last().into_iter().flat_map(|it| percent_encode(it, UNRESERVED)));
    path
}

/// The reverse of [`key_path`].
pub fn key_in_path(path: &str) -> Vec<u8> {
    let dots = path.strip_prefix('=').filter(|it| matches!(*it, "." | ".."));
    percent_decode_str(dots.unwrap_or(path)).collect()
}

/// Names and values as the query of a URL. Empty values are left out.
pub fn form_encoded(pairs: &[(&str, &str)]) -> String {
    let filled = pairs.iter().filter(|(_, value)| !value.is_empty());
    let pairs = filled
        .map(|(name, value)| format!("{name}={}", percent_encode(value.as_bytes(), UNRESERVED)));
    pairs.collect::<Vec<_>>().join("&")
}

/// The characters that are not escaped (RFC 3986, section 2.3).
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[test]
fn names_stay_one_segment_of_a_url() {
    let links = Links::new(2, "dc 1");
    assert_eq!(links.service("a/b?c#d"), "../../dc%201/services/a%2Fb%3Fc%23d");
    assert_eq!(links.section(Section::Services), "../../dc%201/services");
    assert_eq!(form_encoded(&[("filter", "a b&c"), ("sort", "")]), "filter=a%20b%26c");
}

#[test]
fn the_path_of_a_key_has_no_segment_with_a_special_meaning() {
    let cases = [
        ("a/b.json", "a/b.json", "a/b.json"),
        ("a/b/", "a/b/", "a/b%2F"),
        ("/a", "%2Fa", "%2Fa"),
        ("a//b", "a%2F%2Fb", "a%2F%2Fb"),
        ("a/../b", "a%2F..%2Fb", "a%2F..%2Fb"),
        ("..", "=..", "=.."),
        ("=..", "%3D..", "%3D.."),
        ("a/edit", "a%2Fedit", "a/edit"),
        ("create", "%63reate", "create"),
        ("a b", "a%20b", "a%20b"),
    ];
    for (key, alone, followed) in cases {
        assert_eq!(key_path(key.as_bytes(), false), alone);
        assert_eq!(key_path(key.as_bytes(), true), followed);
        assert_eq!(key_in_path(alone), key.as_bytes());
    }
}
