//! The proxy in `HTTPS_PROXY`, and its exceptions in `NO_PROXY`. The rules are those of Go's client.

use std::net::IpAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tribune_api::admission::Network;
use url::Url;

use super::address;
use crate::tls::{connect, reason};

/// The proxy for a URL, if the environment names one.
pub(super) fn of(url: &Url) -> Result<Option<Url>, String> {
    let variable =
        |names: [&str; 2]| names.into_iter().flat_map(std::env::var).find(|it| !it.is_empty());
    let Some(text) = variable(["HTTPS_PROXY", "https_proxy"]) else { return Ok(None) };
    if is_exempt(url, &variable(["NO_PROXY", "no_proxy"]).unwrap_or_default()) {
        return Ok(None);
    }
    let text = if text.contains("://") { text } else { format!("http://{text}") };
    let proxy = Url::parse(&text).ok().filter(|it| it.scheme() == "http");
    Ok(Some(proxy.ok_or("HTTPS_PROXY must have the form http://host:port")?))
}

fn is_exempt(url: &Url, exceptions: &str) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let ip = host.parse::<IpAddr>().ok();
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    let matches = |entry: &str| {
        let entry = entry.strip_suffix(&port).unwrap_or(entry).trim_matches(['[', ']']);
        match ip {
            _ if entry == "*" => true,
            Some(ip) => {
                entry.parse() == Ok(ip) || Network::parse(entry).is_some_and(|it| it.contains(ip))
            }
            None => {
                host == entry
                    || host.ends_with(&format!(".{}", entry.trim_start_matches(['*', '.'])))
            }
        }
    };
    url.scheme() != "https"
        || host == "localhost"
        || ip.is_some_and(|it| it.is_loopback())
        || exceptions.to_lowercase().split([',', ' ']).filter(|it| !it.is_empty()).any(matches)
}

/// Opens a tunnel to `host:port` (RFC 9110, section 9.3.6).
pub(super) async fn tunnel(proxy: &Url, target: &str) -> Result<TcpStream, String> {
    let own = address::socket(proxy);
    let failed = |why: String| format!("the proxy {own} of HTTPS_PROXY: {why}");
    let (mut stream, _) = connect(&own).await.map_err(|it| failed(it.to_string()))?;
    let login = address::authorization(proxy).map(|it| format!("Proxy-Authorization: {it}\r\n"));
    let request =
        format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", login.unwrap_or_default());
    stream.write_all(request.as_bytes()).await.map_err(|it| failed(reason(&it)))?;
    // What follows the head belongs to the tunnel.
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && head.len() < HEAD_LEN_MAX {
        head.push(stream.read_u8().await.map_err(|it| failed(reason(&it)))?);
    }
    match String::from_utf8_lossy(&head)
        .split_whitespace()
        .nth(1)
        .and_then(|it| it.parse::<u16>().ok())
    {
        Some(200..300) => Ok(stream),
        Some(status) => Err(failed(format!("status {status}"))),
        None => Err(failed("its response is not HTTP".to_owned())),
    }
}

const HEAD_LEN_MAX: usize = 16 << 10;

#[test]
fn exceptions_name_domains_addresses_and_networks() {
    let exceptions = "A.test, .b.test,*.c.test,d.test:8443,,192.0.2.0/24,2001:db8::1";
    let direct =
        "a.test x.a.test x.b.test x.c.test d.test:8443 192.0.2.7 [2001:db8::1] localhost 127.0.0.2";
    for (hosts, want) in [(direct, true), ("xa.test b.test d.test e.test. 198.51.100.1", false)] {
        for url in hosts.split(' ').map(|it| Url::parse(&format!("https://{it}")).unwrap()) {
            assert_eq!([exceptions, "*"].map(|it| is_exempt(&url, it)), [want, true], "{url}");
        }
    }
}
