//! The URLs of requests and redirections.

use percent_encoding::percent_decode_str;
use tribune_base::json::base64;
use url::{ParseError, Position, Url};

/// Parses a URL, which may be relative to `base`. An empty host is this machine.
pub(super) fn parse(text: &str, base: Option<&Url>) -> Result<Url, String> {
    let parse = |text: &str| Url::options().base_url(base).parse(text);
    let parsed = match parse(text) {
        Err(ParseError::EmptyHost) if !text.contains("//::") => {
            parse(&text.replacen("//:", "//localhost:", 1))
        }
        other => other,
    };
    let unsupported = |scheme: &str| format!("unsupported protocol scheme {scheme:?}");
    match parsed {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        Ok(url) => Err(unsupported(url.scheme())),
        Err(ParseError::RelativeUrlWithoutBase) => Err(unsupported("")),
        Err(
            error @ (ParseError::EmptyHost
            | ParseError::InvalidIpv6Address
            | ParseError::InvalidPort),
        ) => Err(format!(
            "{error}. Write host:port, with brackets only around an IPv6 address: [::1]:80"
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// The value of the header `Host`.
pub(super) fn authority(url: &Url) -> &str {
    &url[Position::BeforeHost..Position::AfterPort]
}

/// `host:port`, also if the port is the default one.
pub(super) fn socket(url: &Url) -> String {
    format!(
        "{}:{}",
        url.host_str().unwrap_or_default(),
        url.port_or_known_default().unwrap_or_default()
    )
}

/// The path and the query.
pub(super) fn target(url: &Url) -> &str {
    &url[Position::BeforePath..Position::AfterQuery]
}

/// The value of the header `Authorization`, if the URL has credentials.
pub(super) fn authorization(url: &Url) -> Option<String> {
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    (pair != ":")
        .then(|| format!("Basic {}", base64(&percent_decode_str(&pair).collect::<Vec<_>>())))
}

#[test]
fn a_url_gives_an_address_and_an_encoded_target() {
    let base = parse("http://a:1/b/c/d?e", None).unwrap();
    let cases = [
        ("http://a", "a:80", "/"),
        ("HTTP://a:8080/x?y=1#z", "a:8080", "/x?y=1"),
        ("http://[::1]/x", "[::1]:80", "/x"),
        ("https://a?q", "a:443", "/?q"),
        ("http://:9000/", "localhost:9000", "/"),
        ("/a b/é?up>0", "a:1", "/a%20b/%C3%A9?up%3E0"),
        ("/%2F?q=up{job=\"a\"}", "a:1", "/%2F?q=up{job=%22a%22}"),
        ("x", "a:1", "/b/c/x"),
        ("../ok", "a:1", "/b/ok"),
        ("./ok", "a:1", "/b/c/ok"),
        ("?x", "a:1", "/b/c/d?x"),
        ("//h/x", "h:80", "/x"),
        ("x?u=http://y", "a:1", "/b/c/x?u=http://y"),
    ];
    for (text, address, path) in cases {
        let url = parse(text, Some(&base)).unwrap();
        assert_eq!((socket(&url).as_str(), target(&url)), (address, path), "{text}");
        assert!(path.parse::<http::Uri>().is_ok(), "{path}");
    }
    assert!(parse("ftp://x/", Some(&base)).is_err());
}

#[test]
fn credentials_follow_only_relative_redirections() {
    let of = |text, base| authorization(&parse(text, base).unwrap());
    assert_eq!(of("http://u%40x:p@a/", None).as_deref(), Some("Basic dUB4OnA="));
    let base = parse("http://u@a/", None).unwrap();
    assert_eq!(of("/x", Some(&base)).as_deref(), Some("Basic dTo="));
    assert_eq!(of("http://b/", Some(&base)), None);
}
