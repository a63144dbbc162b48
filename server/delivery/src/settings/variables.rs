//! The blocks `prefix` and `service`: the variables that are delivered.
//!
//! Unlike in envconsul, names with `no_prefix = false` begin with the expanded path, and not with the text of its
//! template. If two blocks have the same path or query, both set variables, where envconsul uses only the last block.

use std::cell::RefCell;
use std::sync::Arc;

use super::block::{Block, Taken};
use super::output::{Form, Output};
use crate::naming;
use crate::progress::Wait;
use crate::source::{Source, What};
use crate::template::Environment;
use crate::variables::{FIELDS, Prefix, Service, Variables, sanitized};

pub(super) fn read(
    top: &mut Block,
    wait: Wait,
    environment: &Arc<Environment>,
    notes: &mut Vec<String>,
) -> Result<Output, String> {
    if top.has("secret") {
        return Err(top.error("secret", "Tribune reads no secrets; run Vault's agent beside it"));
    }
    let mut variables = Variables {
        upcases: top.flag("upcase")?.unwrap_or_default(),
        sanitizes: top.flag("sanitize")?.unwrap_or_default(),
        allowed: top.texts("allow")?,
        ..Variables::default()
    };
    let (drops_prefixes, mut names) = (top.flag("no_prefix")?, Vec::new());
    for mut block in top.blocks("prefix")? {
        let raw = block.text("path")?.unwrap_or_default();
        let path = naming::path(&raw, environment).map_err(|it| block.error("path", &it))?;
        if path.is_empty() {
            return Err(block.error("path", "expected a prefix"));
        }
        let name = block.text("name")?.map(|it| naming::path(&it, environment)).transpose()?;
        let lead = match block.flag("no_prefix")?.or(drops_prefixes) {
            Some(false) => sanitized(name.as_ref().unwrap_or(&path)) + "_",
            _ => String::new(),
        };
        let format = format(&mut block, "format", &[("key", "key")])?;
        block.finish("", &mut Vec::new())?;
        if !lead.is_empty() && name.is_none() && raw != path {
            notes.push(format!(
                "names begin with {lead}, and in envconsul with {}_",
                sanitized(&raw)
            ));
        }
        let source = Source::prefix(&path)?;
        let differs =
            |it: &Prefix| it.source == source && (&it.lead, &it.format) != (&lead, &format);
        notes.extend(variables.prefixes.iter().any(differs).then(|| named_twice(&source)));
        variables.prefixes.push(Prefix { source, lead, format });
        names.push(path);
    }
    for block in top.blocks("service")? {
        let service = service(block)?;
        let differs = |it: &Service| {
            (&it.source, &it.tag) == (&service.source, &service.tag)
                && it.formats != service.formats
        };
        notes.extend(variables.services.iter().any(differs).then(|| named_twice(&service.source)));
        names.push(service.source.to_string());
        variables.services.push(service);
    }
    if names.is_empty() {
        return Err("no prefix is given: use -prefix".to_owned());
    }
    let (name, form) =
        (format!("the environment of {}", names.join(", ")), Form::Variables(variables));
    Ok(Output { name, form, wait, command: None, is_error_fatal: false })
}

fn named_twice(source: &Source) -> String {
    format!("two blocks give names to {source}: both apply, and in envconsul only the last")
}

fn service(mut block: Block) -> Result<Service, String> {
    let query = block.text("query")?.unwrap_or_default();
    let (query, statuses) = match query.strip_suffix("|any") {
        Some(query) => (query, &["any"][..]),
        None => (&*query, &["passing", "warning"][..]),
    };
    let (rest, near) = query.split_once('~').unwrap_or((query, ""));
    let name = rest.split(['@', '?']).next().unwrap_or_default();
    let (tag, name) =
        name.rsplit_once('.').map_or((None, name), |it| (Some(it.0.to_owned()), it.1));
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it)) {
        return Err(block.error("query", "expected [tag.]name[@datacenter][~node][|any]"));
    }
    let source =
        Source::parse(rest, |_| What::Health { service: name.to_owned(), near: near.to_owned() })?;
    let mut formats = Vec::new();
    for (key, _) in FIELDS {
        let given =
            format(&mut block, &format!("format_{key}"), &[("service", name), ("key", key)])?;
        formats.push(given.unwrap_or_else(|| "{{ service }}/{{ key }}".to_owned()));
    }
    block.finish("", &mut Vec::new())?;
    Ok(Service { source, tag, statuses, formats, chosen: RefCell::default() })
}

/// Takes the format of a name, and tries it with `sample`.
fn format(block: &mut Block, name: &str, sample: &[(&str, &str)]) -> Taken<String> {
    let Some(format) = block.text(name)? else { return Ok(None) };
    naming::name(&format, sample).map_err(|it| block.error(name, &it))?;
    Ok(Some(format))
}
