//! The subcommands that create, read, update, delete and list the objects of access control.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command, FromArgMatches, Subcommand};
use serde_json::{Value, json};
use tribune_base::json::items;

use super::connect;
use super::kind::{Effect, Flag, KINDS, Kind, TOKEN, Verb};
use super::print::{self, text};
use crate::cli::client::{Client, Reply};
use crate::cli::format::Format;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// A command such as `acl policy update`, with its flags.
#[derive(Debug)]
pub(crate) struct ObjectCommand {
    pub(super) kind: &'static Kind,
    pub(super) verb: Verb,
    flags: ArgMatches,
    /// A deletion has none.
    format: Option<Format>,
    target: Target,
}

impl ObjectCommand {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        self.check_flags()?;
        let client = connect(&self.target, terminal)?;
        let (kind, noun) = (self.kind, self.kind.noun());
        let mut put = |path: &str, old: Value, failure: &str| {
            let new = self.edit(old.clone(), &client, terminal)?;
            let reply = client.put(path, &[], new.to_string()).and_then(Reply::json::<Value>);
            let written = reply.map_err(|error| Failure::new(format!("{failure}: {error}")))?;
            let is_same = new.as_object().into_iter().flatten().all(|(name, it)| old[name] == *it);
            if self.verb == Verb::Update && is_same && !self.is_set("no-merge") {
                terminal.note(format!(
                    "Warning: nothing was changed. The {noun} has these values already."
                ));
            }
            Ok::<_, Failure>(written)
        };
        let mut value = match self.verb {
            Verb::Create => put(
                &format!("/v1/acl/{}", kind.name),
                json!({}),
                &format!("Failed to create new {noun}"),
            )?,
            Verb::Clone => {
                put(&(kind.path(&self.id(&client)?) + "/clone"), json!({}), "Error cloning token")?
            }
            Verb::Update => {
                let id = self.id(&client)?;
                put(
                    &kind.path(&id),
                    self.read(&client, &id)?,
                    &format!("Error updating {noun} {id:?}"),
                )?
            }
            Verb::Read => self.read(&client, &self.id(&client)?)?,
            Verb::List => {
                kind.list(&client, self.value("method").map(|it| ("authmethod", it)).as_slice())?
            }
            Verb::Delete => return self.delete(&client, terminal),
        };
        if matches!(self.verb, Verb::List | Verb::Update) {
            remove_secrets(&mut value);
        }
        if self.is_set("secret-only") {
            return print::secret(&value, terminal);
        }
        let show = if self.verb == Verb::List { print::list } else { print::object };
        if let Some(format) = &self.format {
            print::either(format, terminal, &value, &show(kind, &value, self.is_set("meta")));
        }
        Ok(())
    }

    /// Refuses flags of which one would have no effect.
    fn check_flags(&self) -> Result<(), String> {
        let is_given = |flag: &&str| self.is_set(flag) || self.value(flag).is_some();
        // An update takes a new name.
        let name = (self.verb != Verb::Update).then_some("name");
        let mut selectors = ["self", "accessor-id", "id"].into_iter().chain(name).filter(is_given);
        if let (Some(first), Some(second)) = (selectors.next(), selectors.next()) {
            return Err(format!("Cannot specify both -{first} and -{second}"));
        }
        let templates = ["templated-policy", "append-templated-policy", "replace-templated-policy"];
        if is_given(&"var") && !templates.iter().any(is_given) {
            return Err("-var needs a flag with the name of a templated policy".to_owned());
        }
        Ok(())
    }

    fn delete(&self, client: &Client, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (kind, noun, id) = (self.kind, self.kind.noun(), self.id(client)?);
        // As in the original, the deletion of an unknown object succeeds.
        let known = client.get_for_hint(&kind.path(&id), &[]);
        let reply = client.delete(&kind.path(&id), &[]).and_then(Reply::ok);
        reply.map_err(|error| format!("Error deleting {noun} {id:?}: {error}"))?;
        if kind.name == TOKEN.name && known.as_ref().is_none_or(|it| it.status != 200) {
            self.refuse_secret(&id, terminal)?;
        }
        terminal.line(format!("{} {id:?} deleted successfully", capitalize(&noun)));
        if known.is_some_and(|it| it.status == 404 || is_unknown_token(&it)) {
            let list = format!("`tribune acl {} list` shows those that exist.", kind.name);
            terminal.note(format!("Warning: nothing was deleted. {list}"));
        }
        Ok(())
    }

    /// Fails if `id` is the secret of a token, which then still works.
    fn refuse_secret(&self, id: &str, terminal: &Terminal<'_>) -> Result<(), String> {
        let target = Target { token: Some(id.to_owned()), ..self.target.clone() };
        let reply = connect(&target, terminal)?.get("/v1/acl/token/self", &[]);
        match reply.and_then(Reply::json::<Value>) {
            Ok(token) => Err(format!(
                "Error! Nothing was deleted: this is the secret of a token. To delete it, write -accessor-id={}",
                text(&token["AccessorID"])
            )),
            Err(error) if error.is_forbidden() => Ok(()),
            Err(error) => Err(format!("Error checking that the token is deleted: {error}")),
        }
    }

    /// Returns the values of a flag. It has none if this subcommand lacks it.
    pub(super) fn values(&self, flag: &str) -> impl Iterator<Item = &String> {
        self.flags.try_get_many(flag).ok().flatten().into_iter().flatten()
    }

    pub(super) fn is_set(&self, switch: &str) -> bool {
        matches!(self.flags.try_get_one(switch), Ok(Some(true)))
    }

    /// Returns the value of a flag unless it is empty, because an empty prefix would match any ID.
    fn value(&self, flag: &str) -> Option<&str> {
        self.values(flag).last().map(String::as_str).filter(|it| !it.is_empty())
    }

    /// Returns the ID of the object that the flags select.
    fn id(&self, client: &Client) -> Result<String, String> {
        let (kind, noun) = (self.kind, self.kind.noun());
        match (self.value("accessor-id").or_else(|| self.value("id")), self.value("name")) {
            _ if self.is_set("self") => Ok("self".to_owned()),
            (Some(prefix), _) => kind.complete_id(client, prefix),
            (None, Some(name)) if kind.key == "Name" => Ok(name.to_owned()),
            (None, Some(name)) => {
                let all = kind.list(client, &[])?;
                let found = items(&all).iter().find(|it| it["Name"] == name);
                found.map(|it| text(&it[kind.key])).ok_or_else(|| {
                    format!("Error determining {noun} ID: No such {noun} with name {name}")
                })
            }
            (None, None) => Err(match (kind.key, kind.heading) {
                ("Name", _) => "Must specify the -name parameter",
                (_, Some("Name")) => "Must specify either the -id or -name parameters",
                _ => "Must specify the -id parameter",
            }
            .to_owned()),
        }
    }

    fn read(&self, client: &Client, id: &str) -> Result<Value, String> {
        let noun = self.kind.noun();
        let expanded = self.is_set("expanded").then_some(("expanded", "true"));
        let reply = client.get(&self.kind.path(id), expanded.as_slice());
        if reply.as_ref().is_ok_and(|it| it.status == 404) {
            let key = if self.kind.key == "Name" { "name" } else { "ID" };
            return Err(format!("{} not found with {key} {id:?}", capitalize(&noun)));
        }
        if reply.as_ref().is_ok_and(is_unknown_token)
            && client.get_for_hint("/v1/acl/token/self", &[]).is_some_and(|it| it.status == 200)
        {
            client.api.hints().explain(UNKNOWN_TOKEN, NO_ACCESSOR);
        }
        let which = if self.is_set("self") { noun } else { format!("{noun} {id:?}") };
        reply.and_then(Reply::json).map_err(|error| format!("Error reading {which}: {error}"))
    }
}

/// Removes the secret of a token, or of each in a list.
fn remove_secrets(value: &mut Value) {
    if let Some(all) = value.as_array_mut() {
        all.iter_mut().for_each(remove_secrets);
    } else if let Some(fields) = value.as_object_mut() {
        fields.shift_remove("SecretID");
    }
}

/// The response is the same for the token in the path and for that of the request.
fn is_unknown_token(reply: &Reply) -> bool {
    reply.status == 403 && reply.body.trim_ascii_end() == UNKNOWN_TOKEN.as_bytes()
}

const UNKNOWN_TOKEN: &str = "ACL not found";
const NO_ACCESSOR: &str = "No token has this accessor ID. If it is a secret, \
    `tribune acl token read -self -token-file=FILE` shows its accessor.";

impl Kind {
    /// Returns the only ID that starts with `prefix`.
    pub(super) fn complete_id(&self, client: &Client, prefix: &str) -> Result<String, String> {
        match (self.name, prefix) {
            ("token", "anonymous") => return Ok("00000000-0000-0000-0000-000000000002".to_owned()),
            ("policy", "global-management") => {
                return Ok("00000000-0000-0000-0000-000000000001".to_owned());
            }
            _ if prefix.len() == 36 => return Ok(prefix.to_owned()),
            _ => {}
        }
        let (all, noun) = (self.list(client, &[])?, self.noun());
        let ids = items(&all).iter().map(|it| text(&it[self.key]));
        let mut ids = ids.filter(|it| !prefix.is_empty() && it.starts_with(prefix));
        let problem = match (ids.next(), ids.next()) {
            (Some(id), None) => return Ok(id),
            (Some(_), Some(_)) => format!("Partial {noun} ID is not unique"),
            (None, _) => format!("No such {noun} ID with prefix: {prefix}"),
        };
        Err(format!("Error determining {noun} ID: {problem}"))
    }

    fn list(&self, client: &Client, query: &[(&str, &str)]) -> Result<Value, String> {
        let reply = client.get(&format!("/v1/acl/{}", self.plural), query).and_then(Reply::json);
        reply.map_err(|error| format!("Failed to retrieve the {} list: {error}", self.noun()))
    }

    fn path(&self, id: &str) -> String {
        format!("/v1/acl/{}/{id}", self.name)
    }

    fn command(&self) -> Command {
        let plural = self.plural.replace('-', " ");
        let verbs = VERBS.into_iter().filter(|it| it.1 != Verb::Clone || self.name == TOKEN.name);
        let verbs = verbs.map(|(name, verb)| {
            let mut command = Command::new(name).args(self.flags(verb).map(argument));
            if verb != Verb::Delete {
                command = Format::augment_args(command);
            }
            let what = if verb == Verb::List {
                format!("all {plural}")
            } else {
                format!("one {}", self.noun())
            };
            Target::augment_args(command).about(format!("{} {what}", capitalize(name)))
        });
        Command::new(self.name).about(format!("Manage {plural}")).subcommands(verbs)
    }
}

impl Subcommand for ObjectCommand {
    fn augment_subcommands(parent: Command) -> Command {
        parent.subcommands(KINDS.map(Kind::command))
    }

    fn augment_subcommands_for_update(parent: Command) -> Command {
        Self::augment_subcommands(parent)
    }

    fn has_subcommand(name: &str) -> bool {
        KINDS.iter().any(|it| it.name == name)
    }
}

impl FromArgMatches for ObjectCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let found = matches.subcommand().and_then(|(kind, rest)| {
            let (verb, flags) = rest.subcommand()?;
            let verb = VERBS.into_iter().find(|it| it.0 == verb)?.1;
            Some((KINDS.into_iter().find(|it| it.name == kind)?, verb, flags.clone()))
        });
        let (kind, verb, flags) =
            found.ok_or_else(|| clap::Error::new(ErrorKind::InvalidSubcommand))?;
        let format =
            (verb != Verb::Delete).then(|| Format::from_arg_matches(&flags)).transpose()?;
        let target = Target::from_arg_matches(&flags)?;
        Ok(Self { kind, verb, flags, format, target })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|it| *self = it)
    }
}

fn argument(&(name, _, effect, help): &Flag) -> Arg {
    let excluded: &[_] = if name == "secret-only" { &["format", "meta"] } else { &[] };
    let arg = Arg::new(name).long(name).help(help).conflicts_with_all(excluded);
    if matches!(effect, Effect::Switch | Effect::True(_) | Effect::Keep(_)) {
        arg.action(ArgAction::SetTrue)
    } else if matches!(effect, Effect::Replace(..) | Effect::Append(..)) {
        arg.action(ArgAction::Append).value_name("value").help(format!("{help}. May be repeated"))
    } else {
        arg.action(ArgAction::Append).value_name("value")
    }
}

fn capitalize(word: &str) -> String {
    word[..1].to_uppercase() + &word[1..]
}

const VERBS: [(&str, Verb); 6] = [
    ("clone", Verb::Clone),
    ("create", Verb::Create),
    ("delete", Verb::Delete),
    ("list", Verb::List),
    ("read", Verb::Read),
    ("update", Verb::Update),
];
