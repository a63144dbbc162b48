//! Address templates such as `{{ GetPrivateIP }}`: Go's template language with the functions of go-sockaddr.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::{Template, ToValue as _, Value};
use regex::Regex;

use super::select::{self, Addresses};
use crate::config::host::{Host, InterfaceAddress};

/// The reason why a template cannot be expanded. The operator can write the address instead.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum TemplateError {
    /// The template is malformed, or a function refuses its arguments.
    #[error("{0}")]
    Invalid(String),
    /// The template gives nothing.
    #[error("no such address on this machine")]
    NoAddress,
}

/// Expands the templates in `text`.
pub(crate) fn expand(text: &str, host: &Host) -> Result<String, TemplateError> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    let all = Arc::new(host.addresses.clone());
    let engine = || {
        FUNCTIONS.split(' ').fold(
            Template::new("address").max_range_iters(100_000),
            |template, name| {
                let all = Arc::clone(&all);
                template.func(name, move |arguments| {
                    call(name, arguments, &all)
                        .map_err(|it| gotmpl::TemplateError::Exec(format!("{name}: {it}")))
                })
            },
        )
    };
    let run = |text: &str| engine().parse(text)?.execute_to_string(&to_list(&all));
    match run(text).or_else(|error| run(&requoted(text)).map_err(|_| error)) {
        Ok(text) if text.trim().is_empty() => Err(TemplateError::NoAddress),
        Ok(text) => Ok(text),
        Err(error) => Err(TemplateError::Invalid(error.to_string())),
    }
}

/// Expands the address templates in `text` for this machine. The result is empty if it has no such address.
pub fn expand_here(text: &str) -> Result<String, String> {
    expand(text, &Host::probe()).or_else(|error| match error {
        TemplateError::NoAddress => Ok(String::new()),
        TemplateError::Invalid(reason) => Err(reason),
    })
}

/// Repairs the quotes that a shell has removed from the name of an interface, or that are single.
fn requoted(text: &str) -> String {
    let bare = Regex::new(r"(GetInterfaceIPs?)\s+([\w.@:-]+)").expect("the expression is valid");
    bare.replace_all(&text.replace('\'', "\""), "$1 \"$2\"").into_owned()
}

const FUNCTIONS: &str = "GetAllInterfaces GetDefaultInterfaces GetPrivateInterfaces GetPublicInterfaces \
    GetPrivateIP GetPrivateIPs GetPublicIP GetPublicIPs GetInterfaceIP GetInterfaceIPs \
    include exclude sort unique limit offset math attr Attr join";

/// A pipeline passes its list as the last argument.
fn call(name: &str, arguments: &[Value], all: &Addresses) -> Result<Value, String> {
    let (piped, words) = match arguments.split_last() {
        Some((Value::List(items), words)) => (Some(items.iter().map(from_value).collect()), words),
        Some((item @ Value::Map(_), words)) => (Some(from_value(item).map(|it| vec![it])), words),
        _ => (None, arguments),
    };
    let piped: Option<Addresses> =
        piped.map(|it| it.ok_or("expected a list of interfaces")).transpose()?;
    let words: Vec<_> = words.iter().map(Value::to_string).collect();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let number =
        |word: &str| word.parse::<isize>().map_err(|_| format!("{word:?} is not a number"));
    let join = |list: &[InterfaceAddress], attribute, separator| {
        let texts: Result<Vec<_>, _> =
            list.iter().map(|it| select::attribute(it, attribute)).collect();
        Ok(texts?.join(separator).into())
    };
    let ips = |list: Addresses| {
        let count = if name.ends_with('s') { list.len() } else { list.len().min(1) };
        join(&list[..count], "address", " ")
    };
    let list = match (name, &words[..], piped) {
        ("GetAllInterfaces", [], None) => all.clone(),
        ("GetDefaultInterfaces", [], None) => {
            all.iter().filter(|it| it.is_default).cloned().collect()
        }
        ("GetPrivateInterfaces", [], None) => select::reachable(all, true),
        ("GetPublicInterfaces", [], None) => select::reachable(all, false),
        ("GetPrivateIP" | "GetPrivateIPs", [], None) => return ips(select::reachable(all, true)),
        ("GetPublicIP" | "GetPublicIPs", [], None) => return ips(select::reachable(all, false)),
        ("GetInterfaceIP" | "GetInterfaceIPs", [pattern], None) => {
            return ips(select::named(all, pattern)?);
        }
        ("include" | "exclude", [kind, wanted], Some(list)) => {
            select::filter(list, kind, wanted, name == "include")?
        }
        ("sort", [orders], Some(list)) => select::sorted(list, orders)?,
        ("unique", [attribute @ ("address" | "name")], Some(mut list)) => {
            list.dedup_by_key(|it| select::attribute(it, attribute));
            list
        }
        ("limit", [count], Some(list)) => {
            list.into_iter().take(number(count)?.unsigned_abs()).collect()
        }
        ("offset", [offset], Some(list)) => {
            let offset = number(offset)?;
            let start = if offset < 0 {
                list.len().checked_add_signed(offset)
            } else {
                Some(offset.unsigned_abs())
            };
            start.and_then(|it| list.get(it..)).ok_or("the offset is outside of the list")?.to_vec()
        }
        ("math", [operation, operand], Some(list)) => list
            .into_iter()
            .map(|it| select::calculate(it, operation, operand))
            .collect::<Result<_, _>>()?,
        ("attr" | "Attr", [attribute], Some(list)) => {
            return join(&list[..list.len().min(1)], attribute, "");
        }
        ("join", [attribute, separator], Some(list)) => return join(&list, attribute, separator),
        _ => return Err("wrong arguments".to_owned()),
    };
    Ok(to_list(&list))
}

fn to_list(list: &[InterfaceAddress]) -> Value {
    let value = |it: &InterfaceAddress| {
        let fields = [
            ("Name", it.name.clone()),
            ("SockAddr", format!("{}/{}", it.ip, it.bits)),
            ("Flags", it.flags.join("|")),
            ("Default", it.is_default.to_string()),
        ];
        BTreeMap::from(fields).to_value()
    };
    list.iter().map(value).collect::<Vec<_>>().into()
}

fn from_value(value: &Value) -> Option<InterfaceAddress> {
    let Value::Map(fields) = value else { return None };
    let field = |name| fields.get(name).map(Value::to_string);
    let address = field("SockAddr")?;
    let (ip, bits) = address.split_once('/')?;
    Some(InterfaceAddress {
        name: field("Name")?,
        ip: ip.parse().ok()?,
        bits: bits.parse().ok()?,
        flags: field("Flags")?.split('|').map(str::to_owned).collect(),
        is_default: field("Default")? == "true",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with these addresses, of the form `name address/bits`. `eth0` has the default route, and `old0` is down.
    fn host(addresses: &str) -> Host {
        let address = |text: &str| {
            let [name, ip, bits] = text.trim().split([' ', '/']).collect::<Vec<_>>()[..] else {
                panic!("{text}")
            };
            let flags = Vec::from_iter((name != "old0").then(|| "up".to_owned()));
            let (ip, bits) = (ip.parse().unwrap(), bits.parse().unwrap());
            InterfaceAddress { name: name.into(), ip, bits, flags, is_default: name == "eth0" }
        };
        Host::with(addresses.split(',').map(address).collect())
    }

    #[test]
    fn a_template_chooses_the_address_that_go_sockaddr_chooses() {
        let host = host(
            "lo 127.0.0.1/8, old0 10.9.0.1/8, docker0 172.17.0.1/16, eth0 10.0.0.50/24, eth0 10.0.0.10/24, \
             eth0 fe80::5/64, eth0 fd00::5/64, eth1 8.8.4.4/24, eth10 10.2.0.1/16, tun0 fe80::6/64, tun0 10.1.0.1/32",
        );
        let cases = [
            ("GetPrivateIP", "10.0.0.50"),
            ("GetPrivateIPs", "10.0.0.50 10.0.0.10 fd00::5 172.17.0.1 10.2.0.1 10.1.0.1"),
            ("GetPublicIP", "8.8.4.4"),
            (r#"GetInterfaceIP "eth0""#, "10.0.0.50"),
            ("GetInterfaceIP eth1", "8.8.4.4"),
            ("GetInterfaceIP 'lo'", "127.0.0.1"),
            (r#"GetInterfaceIP "^tun""#, "10.1.0.1"),
            (r#"or (GetInterfaceIP "none") (GetInterfaceIP `eth1`)"#, "8.8.4.4"),
            (r#"GetPrivateInterfaces | attr "address""#, "10.0.0.50"),
            (
                r#"GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address""#,
                "10.0.0.50",
            ),
            (
                r#"GetDefaultInterfaces | include "flags" "forwardable" | exclude "type" "IPv6" | attr "address""#,
                "10.0.0.50",
            ),
            (
                r#"GetAllInterfaces | include "name" "^eth" | include "flags" "forwardable|up" | sort "-type" | attr "address""#,
                "fd00::5",
            ),
            (
                r#"GetAllInterfaces | include "rfc" "1918" | sort "+address" | limit 2 | join "address" " ""#,
                "10.0.0.10 10.0.0.50",
            ),
            (r#"GetAllInterfaces | unique "name" | offset -2 | join "name" ",""#, "eth10,tun0"),
            (
                r#"GetAllInterfaces | include "flags" "down" | math "network" "-2" | attr "address""#,
                "10.255.255.254",
            ),
            (r#". | include "size" "32" | math "address" "+256" | attr "address""#, "10.1.1.1"),
            (
                r#"range GetPublicInterfaces }}{{ Attr "network" . }}/{{ Attr "mask_bits" . }}{{ end"#,
                "8.8.4.0/24",
            ),
        ];
        for (template, want) in cases {
            assert_eq!(
                expand(&format!("{{{{ {template} }}}}"), &host).as_deref(),
                Ok(want),
                "{template}"
            );
        }
        assert_eq!(expand("{{GetPublicIP}} ::1", &host).as_deref(), Ok("8.8.4.4 ::1"));
    }

    #[test]
    fn the_name_of_an_interface_is_a_pattern_and_its_ipv4_address_comes_first() {
        for (addresses, name) in
            [("eth0 10.0.0.50/24", "^eth"), ("eth0 fe80::5/64, eth0 10.0.0.50/32", "eth0")]
        {
            let found = expand(&format!("{{{{ GetInterfaceIP {name:?} }}}}"), &host(addresses));
            assert_eq!(found.as_deref(), Ok("10.0.0.50"), "{addresses}");
        }
    }

    #[test]
    fn a_template_without_a_result_says_why() {
        let host = host("eth0 fe80::5/64");
        assert_eq!(expand(r#"{{ GetInterfaceIP "eth0" }}"#, &host), Err(TemplateError::NoAddress));
        let cases = [
            ("{{ nope }}", "nope"),
            ("{{ GetPrivateIP", "unclosed"),
            (r#"{{ GetAllInterfaces | include "colour" "red" }}"#, "colour"),
            (r#"{{ GetAllInterfaces | include "rfc" "1" }}"#, "RFC"),
        ];
        for (template, cause) in cases {
            let error = expand(template, &host).unwrap_err().to_string();
            assert!(error.contains(cause), "{template}: {error}");
        }
    }
}
