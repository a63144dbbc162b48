//! Applies the flags of `create`, `clone` and `update` to the JSON of an object.

use serde_json::{Value, json};
use tribune_base::hcl;
use tribune_base::json::items;

use super::kind::{Effect, Item, ROLE, TOKEN, Verb};
use super::missing;
use super::object::ObjectCommand;
use super::print::{self, text};
use crate::cli::client::Client;
use crate::cli::terminal::{Failure, Terminal};

impl ObjectCommand {
    pub(super) fn edit(
        &self,
        mut object: Value,
        client: &Client,
        terminal: &mut Terminal<'_>,
    ) -> Result<Value, Failure> {
        let fields = object
            .as_object_mut()
            .ok_or_else(|| Failure::new("Unexpected response: not an object"))?;
        fields.retain(|name, _| self.keeps(name));
        if self.kind.name == "binding-rule" {
            fields.entry("BindType").or_insert_with(|| "service".into());
        }
        for &(flag, _, effect, _) in self.kind.flags(self.verb) {
            if let Effect::True(field) = effect {
                object[field] = self.is_set(flag).into();
            }
            for value in self.values(flag) {
                let (field, value) = match effect {
                    Effect::Text(field) | Effect::Required(field) => (field, json!(value)),
                    Effect::Content(field) => (field, terminal.text(value)?.into()),
                    Effect::Json(field) => {
                        let parsed = hcl::parse(&terminal.text(value)?, hcl::Format::Json);
                        let failed = |it| format!("Error parsing JSON configuration file: {it}");
                        (field, parsed.map_err(failed)?)
                    }
                    Effect::Variables(field) => (field, variables(value, '=')?),
                    Effect::Replace(field, item) | Effect::Append(field, item) => {
                        let new = self.elements(item, flag, value, client, terminal)?;
                        let old = items(&object[field]).iter();
                        let old = old.filter(|old| !new.iter().any(|new| replaces(new, old)));
                        (field, old.chain(&new).cloned().collect())
                    }
                    Effect::Control | Effect::Switch | Effect::True(_) | Effect::Keep(_) => {
                        continue;
                    }
                };
                *field.split('.').fold(&mut object, |it, name| &mut it[name]) = value;
            }
            if matches!(effect, Effect::Required(field) if text(&object[field]).is_empty()) {
                return Err(missing(flag));
            }
        }
        let name = self.kind.name;
        if self.verb == Verb::Create
            && [TOKEN.name, ROLE.name].contains(&name)
            && print::grants(&object).is_empty()
        {
            let roles = if name == TOKEN.name { "-role-name, -role-id, " } else { "" };
            return Err(Failure::new(format!(
                "Cannot create a {name} without specifying -policy-name, -policy-id, {roles}\
                 -service-identity, -node-identity, or -templated-policy at least once"
            )));
        }
        Ok(object)
    }

    /// Returns whether an update starts from the current value of `field`.
    fn keeps(&self, field: &str) -> bool {
        if self.is_set("no-merge") {
            return ["ID", "AccessorID", "Name", "Type", "AuthMethod", "Local", "ExpirationTime"]
                .contains(&field);
        }
        let flags = || self.kind.flags(self.verb);
        let is_replaced = flags().any(|&(flag, _, effect, _)| {
            // The original's `role update` adds to lists, except with the flags that say otherwise.
            let may_replace = self.kind.name != ROLE.name || flag.starts_with("replace-");
            matches!(effect, Effect::Replace(it, _) if it == field)
                && may_replace
                && self.values(flag).next().is_some()
        });
        let is_merged =
            flags().any(|it| matches!(it.2, Effect::Keep(it) if it == field) && self.is_set(it.0));
        // The secret cannot change, and the server may have hidden it.
        field != "SecretID" && (!is_replaced || is_merged)
    }

    fn elements(
        &self,
        item: Item,
        flag: &str,
        value: &str,
        client: &Client,
        terminal: &mut Terminal<'_>,
    ) -> Result<Vec<Value>, String> {
        let parts: Vec<_> = value.split(':').collect();
        let element = match (item, parts.as_slice()) {
            (Item::Plain, _) => json!(value),
            (Item::Name, _) => json!({ "Name": value }),
            (Item::Id(kind), _) => json!({ "ID": kind().complete_id(client, value)? }),
            (Item::Service, [name]) => json!({ "ServiceName": name }),
            (Item::Service, [name, all]) => {
                json!({ "ServiceName": name, "Datacenters": all.split(',').collect::<Value>() })
            }
            (Item::Node, [name, datacenter]) => {
                json!({ "NodeName": name, "Datacenter": datacenter })
            }
            (Item::Service | Item::Node, _) => {
                return Err(format!("Malformed -{flag} argument: {value:?}"));
            }
            (Item::Template, _) => template(value, &Vec::from_iter(self.values("var").cloned()))?,
            (Item::TemplateFile, _) => return templates_in(terminal, value),
        };
        Ok(vec![element])
    }
}

/// Returns whether two elements of a list refer to the same policy, role or service.
fn replaces(new: &Value, old: &Value) -> bool {
    new == old
        || ["ID", "Name", "ServiceName"].iter().any(|it| new[it].is_string() && new[it] == old[it])
}

/// Returns a templated policy with the values of `-var`.
pub(super) fn template(name: &str, flags: &[String]) -> Result<Value, String> {
    match flags {
        [] => Ok(json!({ "TemplateName": name })),
        [flag] => Ok(json!({ "TemplateName": name, "TemplateVariables": variables(flag, ':')? })),
        _ => Err("A template has one variable. Use a file for several templates".to_owned()),
    }
}

/// Reads a file in HCL or JSON with blocks such as `TemplatedPolicy "builtin/service" { Name = "web" }`.
pub(super) fn templates_in(terminal: &mut Terminal<'_>, path: &str) -> Result<Vec<Value>, String> {
    let source = terminal.text(&format!("@{}", path.trim_start_matches('@')))?;
    let file = hcl::parse(&source, hcl::Format::Hcl).map_err(|error| format!("{path}: {error}"))?;
    let mut all = Vec::new();
    for (name, uses) in
        blocks(&file["TemplatedPolicy"]).iter().filter_map(Value::as_object).flatten()
    {
        all.extend(
            blocks(uses).iter().map(|it| json!({ "TemplateName": name, "TemplateVariables": it })),
        );
    }
    if all.is_empty() { Err(format!("{path} has no TemplatedPolicy block")) } else { Ok(all) }
}

fn blocks(value: &Value) -> &[Value] {
    if value.is_array() { items(value) } else { std::slice::from_ref(value) }
}

fn variables(flag: &str, separator: char) -> Result<Value, String> {
    let pair = flag.split_once(separator).filter(|it| it.0.eq_ignore_ascii_case("name"));
    let malformed = || format!("Malformed variable {flag:?}: expected name{separator}VALUE");
    Ok(json!({ "Name": pair.ok_or_else(malformed)?.1 }))
}
