//! Finds the addresses of agents by a text such as `provider=aws tag_key=role tag_value=server`.

mod aws;
mod pods;
mod words;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A provider with valid settings. Its text and its debug form have no secrets.
#[derive(Clone, Eq, PartialEq)]
pub struct Provider {
    kind: Kind,
    settings: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Kind {
    Aws,
    Kubernetes,
    Srv,
}

impl Provider {
    /// Whether a value of `retry_join` is meant for [`parse`](Self::parse). No address has an equal sign, so this includes
    /// misspelt ones, whose secrets would otherwise be logged as names of hosts.
    pub fn is_named_in(text: &str) -> bool {
        text.contains('=') && !text.starts_with("{{")
    }

    /// Checks a text without contacting anything.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut settings = words::parse(text)?;
        let name = settings
            .remove("provider")
            .ok_or("this is no address, and the key provider is missing")?;
        let (kind, required, optional): (_, &[&str], &[&str]) = match name.as_str() {
            "aws" => (Kind::Aws, &["tag_key", "tag_value"], &aws::KEYS),
            "k8s" => (Kind::Kubernetes, &[], &pods::KEYS),
            "srv" => (Kind::Srv, &["service", "domain"], &["proto"]),
            _ if !name.bytes().all(|it| it.is_ascii_alphanumeric()) => {
                return Err(
                    "the value of provider is no name. Separate the keys by spaces".to_owned()
                );
            }
            _ => {
                return Err(format!(
                    "provider={name} is not supported, only aws, k8s and srv are. Use a DNS name that has the \
                     addresses of all servers, or exec=COMMAND with a command that prints them, such as the \
                     provider's own command line"
                ));
            }
        };
        let this = Self { kind, settings };
        let known = [required, optional].concat();
        let problem =
            if let Some(key) = this.settings.keys().find(|it| !known.contains(&it.as_str())) {
                Err(format!("the key {key} is not supported, only {}", known.join(", ")))
            } else if let Some(key) = required.iter().find(|it| this.get(it).is_none()) {
                Err(format!("the key {key} needs a value"))
            } else {
                match kind {
                    Kind::Aws => aws::check(&this),
                    Kind::Kubernetes => pods::check(&this),
                    Kind::Srv => Ok(()),
                }
            };
        problem.map_err(|it| format!("provider={name}: {it}")).map(|()| this)
    }

    /// Returns at least one address, as `host` or `host:port`.
    pub async fn addresses(&self) -> Result<Vec<String>, String> {
        let found = tokio::time::timeout(LOOKUP_MAX, async {
            match self.kind {
                Kind::Aws => aws::addresses(self).await,
                Kind::Kubernetes => pods::addresses(self).await,
                Kind::Srv => {
                    let [service, proto, domain] =
                        ["service", "proto", "domain"].map(|it| self.get(it));
                    let (service, domain) = service.zip(domain).unwrap_or_default();
                    let [service, proto] =
                        [service, proto.unwrap_or("tcp")].map(|it| it.trim_start_matches('_'));
                    let name = format!("_{service}._{proto}.{domain}");
                    tribune_io::edge::dns::srv::targets(&name).await
                }
            }
        });
        let found = found.await.unwrap_or_else(|_| Err(format!("no result after {LOOKUP_MAX:?}")));
        found.map_err(|it| {
            format!("provider={}: {}", self.name(), tribune_client::text::one_line(&it))
        })
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str).filter(|it| !it.is_empty())
    }

    const fn name(&self) -> &'static str {
        match self.kind {
            Kind::Aws => "aws",
            Kind::Kubernetes => "k8s",
            Kind::Srv => "srv",
        }
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "provider={}", self.name())?;
        self.settings.iter().try_for_each(|(key, value)| match value {
            _ if aws::SECRET_KEYS.contains(&key.as_str()) => write!(f, " {key}=hidden"),
            it if it.contains([' ', '=', '"', '\\']) => write!(f, " {key}={it:?}"),
            it => write!(f, " {key}={it}"),
        })
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const LOOKUP_MAX: Duration = Duration::from_secs(30);

/// Further pages of results are not read.
const PAGES_MAX: usize = 100;

#[test]
fn a_text_is_checked_and_shown_without_its_secrets() {
    let aws = "provider=aws tag_key=a tag_value=b";
    let cases = [
        (
            format!("{aws} access_key_id=S3 secret_access_key=S3"),
            "access_key_id=hidden secret_access_key=hidden",
        ),
        (
            format!("{aws} secret_access_key=S3"),
            "access_key_id and secret_access_key belong together",
        ),
        (format!("{aws} secret_access_key=a S3"), "word 5 is not key=value"),
        (format!("{aws} secret_access_key=a S3/x=="), "word 5 is not key=value"),
        (
            format!("{aws} addr_type=private_v6"),
            "addr_type must be private_v4, public_v4 or public_v6",
        ),
        (format!("{aws} region=a.example/"), "region is no name such as eu-west-1"),
        (format!("{aws} service=ecs"), "only service=ec2 is supported"),
        (format!("{aws} tag=c"), "provider=aws: the key tag is not supported, only tag_key, "),
        ("provider=aws tag_value= tag_key=a".into(), "the key tag_value needs a value"),
        (
            r#"label_selector="a=b, c" provider=k8s"#.into(),
            r#"provider=k8s label_selector="a=b, c""#,
        ),
        ("provider=k8s host_network=yes".into(), "host_network must be true or false"),
        ("provider=k8s namespace=a/b".into(), "namespace is no valid name"),
        ("provider=srv service=a".into(), "the key domain needs a value"),
        ("provder=aws secret_access_key=S3".into(), "the key provider is missing"),
        ("provider=aws,secret_access_key=S3".into(), "Separate the keys by spaces"),
        ("\"provider=aws secret_access_key=S3\"".into(), "Remove the quotes around the whole text"),
        (format!("{aws} endpoint=http://u:S3@h"), "endpoint must not contain credentials"),
        ("provider=gce credentials_file=S3".into(), "provider=gce is not supported"),
    ];
    for (text, want) in cases {
        let shown = Provider::parse(&text).map_or_else(|it| it, |it| format!("{it:?}"));
        assert!(shown.contains(want) && !shown.contains("S3"), "{text}: {shown}");
    }
}
