//! Lists of keys in which a folder stands for all keys in it.

use tribune_base::tree::prefix_end;

use crate::reader::Reader;

impl<'a> Reader<'a> {
    /// The names under `prefix`, from the key `from` on. Of the keys in a folder, it reads only the first one.
    pub fn kv_names(
        self,
        prefix: &'a [u8],
        separator: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = &'a [u8]> {
        let mut keys = Some(self.kv_from(prefix, from.max(prefix)));
        std::iter::from_fn(move || {
            let name = cut(keys.as_mut()?.next()?.0, prefix.len(), separator);
            if !separator.is_empty() && name[prefix.len()..].ends_with(separator) {
                keys = prefix_end(name).map(|end| self.kv_from(prefix, &end));
            }
            Some(name)
        })
    }
}

/// `key` up to and including the first `separator` after `start`; all of it if there is none.
pub(crate) fn cut<'a>(key: &'a [u8], start: usize, separator: &[u8]) -> &'a [u8] {
    if separator.is_empty() {
        return key;
    }
    let at = key[start..].windows(separator.len()).position(|it| it == separator);
    at.map_or(key, |at| &key[..start + at + separator.len()])
}

#[test]
fn a_name_ends_after_the_first_separator_behind_the_prefix() {
    let cases = [
        ("a/b/c", 0, "/", "a/"),
        ("a/b/c", 2, "/", "a/b/"),
        ("a/b/c", 1, "/", "a/"),
        ("a/b/c", 4, "/", "a/b/c"),
        ("a::b", 0, "::", "a::"),
        ("a/b", 0, "", "a/b"),
        ("a", 1, "/", "a"),
    ];
    for (key, start, separator, want) in cases {
        assert_eq!(cut(key.as_bytes(), start, separator.as_bytes()), want.as_bytes(), "{key}");
    }
}
