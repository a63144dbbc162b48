//! Checks the settings for containers.

use tribune_io::engine::Endpoint;
use tribune_local::container::{self, AddressKind};

use super::check::Checker;

/// The engine of containers, and what the agent does with it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Containers {
    /// Where the engine listens. Docker checks use it too.
    pub endpoint: Endpoint,
    /// `None`: containers are not registered.
    pub registration: Option<container::Config>,
}

impl Checker<'_> {
    pub(crate) fn containers(&mut self) -> Containers {
        use AddressKind::{Auto, Internal, Published};
        let (settings, is_enabled) = (self.settings, self.flag("containers.enabled", false));
        let host_address = settings.some_text(HOST_ADDRESS).and_then(|text| {
            let ip = text.parse::<std::net::IpAddr>().ok().filter(|it| !it.is_unspecified());
            if ip.is_none() {
                self.report(
                    HOST_ADDRESS,
                    format!("{HOST_ADDRESS} cannot be {text:?}. Use an IP address of the host"),
                );
            }
            ip
        });
        let registration = container::Config {
            registers_all: self
                .one_of("containers.register", &[("labelled", false), ("all", true)]),
            address: self.one_of(
                "containers.address",
                &[("auto", Auto), ("published", Published), ("internal", Internal)],
            ),
            network: settings.text("containers.network").unwrap_or_default().to_owned(),
            host_address,
            tags: settings.texts("containers.tags"),
            keep_failed: self.span("containers.keep_failed", "5m"),
            own_addresses: self.host.addresses.iter().map(|it| it.ip).collect(),
            boot_id: self.host.boot_id.clone(),
        };
        Containers {
            endpoint: self.endpoint(is_enabled),
            registration: is_enabled.then_some(registration),
        }
    }

    /// A `DOCKER_HOST` that is meant for other programs stops no agent without containers.
    fn endpoint(&mut self, is_enabled: bool) -> Endpoint {
        let own = self.settings.some_text(ENDPOINT).map(|it| (ENDPOINT, it));
        let Some((name, text)) =
            own.or_else(|| Some(("DOCKER_HOST", self.host.docker_host.as_deref()?)))
        else {
            return Endpoint::default();
        };
        text.parse().unwrap_or_else(|why| {
            if is_enabled || own.is_some() {
                self.report(ENDPOINT, format!("{name} cannot be {text:?}: {why}"));
            }
            // Docker checks then fail, instead of running in the containers of another engine.
            Endpoint::Unix(text.into())
        })
    }

    /// The value of the word at `path`. The first one is the default.
    fn one_of<T: Copy>(&mut self, path: &str, words: &[(&str, T)]) -> T {
        let word = self.settings.some_text(path).unwrap_or(words[0].0);
        words.iter().find(|it| it.0 == word).map_or_else(
            || {
                let all: Vec<_> = words.iter().map(|it| it.0).collect();
                self.report(path, format!("{path} cannot be {word:?}. Use {}", all.join(" or ")));
                words[0].1
            },
            |it| it.1,
        )
    }
}

const ENDPOINT: &str = "containers.endpoint";
const HOST_ADDRESS: &str = "containers.host_address";
