//! Validates the definitions of services, checks and watches in configuration files.

use std::collections::BTreeSet;

use serde_json::Value;
use tribune_base::hcl::{self, Format};
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Instant;
use tribune_local::definition::{CheckDefinition, DecodeError, ServiceDefinition, UnknownFields};
use tribune_local::{LocalServices, Origin, RegisterError};

use super::check::Checker;
use super::runtime::{Config, Definition};
use super::schema::{self, Setting};
use super::source::replaced_values;
use crate::watch::Configured;

/// Reads the services of a configuration file as the agent does. Returns them as request bodies, and warnings
/// about the rest of the file.
pub fn services_in(
    origin: &str,
    text: &str,
    format: Format,
) -> Result<(Vec<Value>, Vec<String>), String> {
    let (settings, problems) = schema::read(hcl::parse(text, format).map_err(|it| it.to_string())?);
    let (mut services, mut warnings) = (Vec::new(), replaced_values(origin, text));
    for (key, setting) in settings {
        match (key.path, setting) {
            ("services", Setting::Blocks(more)) => _ = services.splice(..0, more),
            ("service", Setting::Blocks(more)) => services.extend(more),
            (path @ ("check" | "checks"), _) => {
                warnings.push(format!("{origin}: `{path}` outside of a service is ignored"));
            }
            _ => {}
        }
    }
    for (path, problem) in problems {
        if services.is_empty() || matches!(&*path, "service" | "services") {
            return Err(problem);
        }
        warnings.push(format!("{origin}: {problem}"));
    }
    Ok((services, warnings))
}

impl Checker<'_> {
    /// Registers all services and checks like the agent does at its start, and reports those that it would
    /// refuse.
    pub(crate) fn try_definitions(&mut self, config: &Config) {
        let settings = tribune_local::Config {
            script_checks: config.check.scripts,
            sidecar_ports: config.catalog.sidecar_ports.clone(),
            ..tribune_local::Config::new(&config.node_name, NodeId(Uuid(0)), "")
        };
        let mut local = LocalServices::new(settings, 0, Instant::START);
        let (mut seen, mut seen_checks) = (BTreeSet::new(), BTreeSet::new());
        let repeated_check = |id| {
            format!(
                "check {id:?}: defined more than once, and only the last definition counts. The id of a check must be unique on its node"
            )
        };
        self.try_each(["service", "services"], |value| {
            let service = ServiceDefinition::from_value(value, UnknownFields::Refused)?;
            let id = service.id().to_owned();
            let checks = service.named_checks().into_iter().map(|it| it.id);
            let repeated: Vec<_> = checks.filter(|it| !seen_checks.insert(it.clone())).collect();
            let done = local.register_service(Instant::START, service, Origin::Config, false);
            done.map_err(|error| InvalidDefinition::Refused(format!("{id:?}: {error}")))?;
            let is_second = !seen.insert(id.clone());
            let warning = "defined more than once, and only the last definition counts. Give each instance an \
                 `id` of its own: the default is the name";
            let of_service = is_second.then(|| format!("service {id:?}: {warning}"));
            Ok(of_service.or_else(|| repeated.into_iter().next().map(repeated_check)))
        });
        self.try_each(["check", "checks"], |value| {
            let check = CheckDefinition::from_value(value, UnknownFields::Refused)?;
            let id = if check.id.is_empty() { &check.name } else { &check.id }.clone();
            match local.register_check(Instant::START, check, Origin::Config) {
                Ok(_) => Ok((!seen_checks.insert(id.clone())).then(|| repeated_check(id))),
                // A client may have registered the service. In that case, the data directory has it.
                Err(RegisterError::UnknownService(service)) => Ok(Some(format!(
                    "check {id:?} is of service {service:?}, which no configuration file defines: it \
                     is ignored unless a client has registered that service"
                ))),
                Err(error) => Err(InvalidDefinition::Refused(format!("{id:?}: {error}"))),
            }
        });
    }

    fn try_each(
        &mut self,
        paths: [&str; 2],
        mut register: impl FnMut(&Value) -> Result<Option<String>, InvalidDefinition>,
    ) {
        let settings = self.settings;
        for path in paths {
            let all = settings.definitions(path);
            for (n, definition) in all.iter().enumerate() {
                match register(&definition.value) {
                    Ok(warning) => warning.into_iter().for_each(|it| self.warn(it)),
                    Err(error) => {
                        let is_beside = |it: &&Definition| source(it) == source(definition);
                        let position = all[..n].iter().filter(is_beside).count();
                        let is_malformed = matches!(error, InvalidDefinition::Malformed(_));
                        let item = (is_malformed && path.ends_with('s'))
                            .then(|| format!("{path}[{position}]"));
                        let path = item.as_deref().unwrap_or(path);
                        self.report_at(&definition.origin, error.explain(path, &definition.value));
                    }
                }
            }
        }
    }

    /// Returns the unparsed definitions under `paths`.
    pub(crate) fn definitions(&self, paths: [&str; 2]) -> Vec<Definition> {
        paths.iter().flat_map(|it| self.settings.definitions(it).to_vec()).collect()
    }

    /// Returns the definitions under `watches`, after validating them. Watches need an HTTP listener.
    pub(crate) fn watches(&mut self, http: bool) -> Vec<Definition> {
        let watches = self.settings.definitions("watches").to_vec();
        for Definition { origin, value } in &watches {
            if let Err(error) = Configured::parse(value) {
                self.report_at(origin, error.to_string());
            }
            if !http {
                let message = "watch plans require an HTTP or HTTPS endpoint".to_owned();
                self.report_at(origin, message);
            }
        }
        if watches.iter().any(|it| Configured::has_deprecated_handler(&it.value)) {
            self.warn(
                "The 'handler' field in watches has been deprecated and replaced with the 'args' \
                 field.",
            );
        }
        watches
    }
}

/// Returns the origin of a definition without its line.
fn source(definition: &Definition) -> &str {
    definition.origin.rsplit_once(':').map_or(&definition.origin, |it| it.0)
}

/// Returns the path of the outermost field `name` in `value`, such as `.checks[0].script`.
fn path_to(name: &str, value: &Value) -> Option<String> {
    if value.get(name).is_some() {
        return Some(format!(".{name}"));
    }
    let fields = value.as_object().into_iter().flatten().map(|(name, it)| (format!(".{name}"), it));
    let items = value.as_array().into_iter().flatten().enumerate();
    let mut inside = fields.chain(items.map(|(n, it)| (format!("[{n}]"), it)));
    inside.find_map(|(step, it)| Some(step + &path_to(name, it)?))
}

/// The reason why a definition is invalid.
enum InvalidDefinition {
    /// The definition cannot be decoded.
    Malformed(DecodeError),
    /// The definition was decoded, but the agent refuses it.
    Refused(String),
}

impl From<DecodeError> for InvalidDefinition {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

impl InvalidDefinition {
    /// Formats the error like other problems in a configuration.
    fn explain(self, path: &str, definition: &Value) -> String {
        match self {
            Self::Refused(text) => format!("{path} {text}"),
            Self::Malformed(DecodeError::UnknownField(name)) => {
                let inner = path_to(&name, definition).unwrap_or_else(|| format!(".{name}"));
                format!("invalid config key {path}{inner}")
            }
            Self::Malformed(DecodeError::Type { found, at, expected }) => {
                let field = at.split_once('.').map_or("", |it| it.1);
                let found = found.split(' ').next().unwrap_or_default();
                format!(
                    "'{path}.{field}' expected type '{expected}', got unconvertible type '{found}'"
                )
            }
            Self::Malformed(
                error @ (DecodeError::Empty
                | DecodeError::Truncated
                | DecodeError::Syntax(_)
                | DecodeError::Duration(_)),
            ) => format!("{path}: {error}"),
        }
    }
}
