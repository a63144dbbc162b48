//! The table of the kinds of objects: their flags, and the fields that are printed.

use Effect::{
    Append, Content, Control, Json, Keep, Replace, Required, Switch, Text, True, Variables,
};
use Item::{Id, Name, Node, Plain, Service, Template, TemplateFile};
use Show::{Always, IfSet, Meta};
use Verb::{Create, Delete, List, Read, Update};

#[derive(Debug)]
pub(super) struct Kind {
    /// The subcommand, which is also the path below `/v1/acl/`.
    pub(super) name: &'static str,
    /// The path of the list.
    pub(super) plural: &'static str,
    /// The field that identifies an object.
    pub(super) key: &'static str,
    /// The field above each object of a list.
    pub(super) heading: Option<&'static str>,
    pub(super) fields: &'static [Field],
    pub(super) flags: &'static [&'static [Flag]],
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verb {
    Clone,
    Create,
    Delete,
    List,
    Read,
    Update,
}

/// A label, which is the name of the field with optional spaces, and when it is printed.
pub(super) type Field = (&'static str, Show);

#[derive(Clone, Copy, Debug)]
pub(super) enum Show {
    Always,
    IfSet,
    /// With `-meta`.
    Meta,
}

/// A name, the subcommands that have the flag, its effect, and its help.
pub(super) type Flag = (&'static str, &'static [Verb], Effect, &'static str);

/// What a flag does to the named field of an object. A dot separates the names of nested fields.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    /// None: the subcommand reads the flag's value.
    Control,
    /// The same for a flag without a value.
    Switch,
    True(&'static str),
    Text(&'static str),
    /// A text that each object must have.
    Required(&'static str),
    /// A text, `@file` or `-`.
    Content(&'static str),
    /// Like `Content`, parsed as JSON.
    Json(&'static str),
    /// `name=value` of a template.
    Variables(&'static str),
    /// Replaces a list by the values of such flags.
    Replace(&'static str, Item),
    Append(&'static str, Item),
    /// Makes `Replace` act like `Append`.
    Keep(&'static str),
}

/// The syntax of a list's element.
#[derive(Clone, Copy, Debug)]
pub(super) enum Item {
    Plain,
    Id(fn() -> &'static Kind),
    Name,
    Service,
    Node,
    Template,
    TemplateFile,
}

impl Kind {
    pub(super) fn flags(&self, verb: Verb) -> impl Iterator<Item = &'static Flag> {
        self.flags.iter().copied().flatten().chain(SHARED).filter(move |it| it.1.contains(&verb))
    }

    pub(super) fn noun(&self) -> String {
        self.name.replace('-', " ")
    }
}

pub(super) const KINDS: [&Kind; 5] = [&TOKEN, &POLICY, &ROLE, &AUTH_METHOD, &BINDING_RULE];

const WRITE: &[Verb] = &[Create, Update];
const EXISTING: &[Verb] = &[Verb::Clone, Delete, Read, Update];

const ID: Flag = ("id", EXISTING, Control, "The ID, or a unique prefix of it");

#[rustfmt::skip] // Tables: one row, one line.
const SHARED: &[Flag] = &[
    ("description", &[Verb::Clone, Create, Update], Text("Description"), "A description for people"),
    ("meta", &[Verb::Clone, Create, List, Read, Update], Switch, "Also show the hash and the Raft indexes"),
    ("no-merge", &[Update], Switch, "Clear the fields that no flag sets. Otherwise they keep their values"),
];

const NAME: Flag = ("name", &[Create, Delete, Read, Update], Required("Name"), "The name");

#[rustfmt::skip]
const GRANTS: &[Flag] = &[
    ("policy-name", WRITE, Replace("Policies", Name), "A policy, by its name"),
    ("policy-id", WRITE, Replace("Policies", Id(|| &POLICY)), "A policy, by its ID"),
    ("service-identity", WRITE, Replace("ServiceIdentities", Service), "A service identity: NAME or NAME:DC1,DC2"),
    ("node-identity", WRITE, Replace("NodeIdentities", Node), "A node identity: NAME:DATACENTER"),
    ("templated-policy", &[Create], Append("TemplatedPolicies", Template), "A template, such as builtin/service"),
    ("templated-policy-file", &[Create], Append("TemplatedPolicies", TemplateFile), "A file of templates with their variables"),
    ("append-templated-policy", &[Update], Append("TemplatedPolicies", Template), "Add a template"),
    ("append-templated-policy-file", &[Update], Append("TemplatedPolicies", TemplateFile), "Add the templates in a file"),
    ("replace-templated-policy", &[Update], Replace("TemplatedPolicies", Template), "Replace all templates by this one"),
    ("replace-templated-policy-file", &[Update], Replace("TemplatedPolicies", TemplateFile), "Replace all templates by those in a file"),
    ("var", WRITE, Control, "The variable of the template: name:VALUE"),
];

#[rustfmt::skip]
pub(super) static TOKEN: Kind = Kind {
    name: "token", plural: "tokens", key: "AccessorID", heading: None,
    fields: &[
        ("AccessorID", Always), ("SecretID", IfSet), ("Description", Always), ("Local", Always),
        ("Auth Method", IfSet), ("Create Time", Always), ("Expiration Time", IfSet),
        ("Hash", Meta), ("Create Index", Meta), ("Modify Index", Meta),
    ],
    flags: &[&[
        ("accessor-id", EXISTING, Control, "The accessor ID, a unique prefix of it, or \"anonymous\""),
        ("id", EXISTING, Control, "The same as -accessor-id"),
        ("self", &[Read], Switch, "Show the token of this command"),
        ("expanded", &[Read], Switch, "Also show the token's roles and the rules of all its policies"),
        ("accessor", &[Create], Text("AccessorID"), "The accessor ID, a UUID [default: a random one]"),
        ("secret", &[Create], Text("SecretID"), "The secret, a UUID [default: a random one]"),
        ("secret-only", &[Verb::Clone, Create], Switch, "Print nothing but the secret of the new token"),
        ("local", &[Create], True("Local"), "The token is valid in this datacenter only"),
        ("expires-ttl", &[Create], Text("ExpirationTTL"), "The time after which the token is deleted, such as 1h"),
        ("role-name", WRITE, Replace("Roles", Name), "A role, by its name"),
        ("role-id", WRITE, Replace("Roles", Id(|| &ROLE)), "A role, by its ID"),
    ], GRANTS, &[
        ("append-policy-name", &[Update], Append("Policies", Name), "Add a policy, by its name"),
        ("append-policy-id", &[Update], Append("Policies", Id(|| &POLICY)), "Add a policy, by its ID"),
        ("append-role-name", &[Update], Append("Roles", Name), "Add a role, by its name"),
        ("append-role-id", &[Update], Append("Roles", Id(|| &ROLE)), "Add a role, by its ID"),
        ("append-service-identity", &[Update], Append("ServiceIdentities", Service), "Add a service identity"),
        ("append-node-identity", &[Update], Append("NodeIdentities", Node), "Add a node identity"),
        ("merge-policies", &[Update], Keep("Policies"), "Add the named policies instead of replacing all"),
        ("merge-roles", &[Update], Keep("Roles"), "The same for roles"),
        ("merge-service-identities", &[Update], Keep("ServiceIdentities"), "The same for service identities"),
        ("merge-node-identities", &[Update], Keep("NodeIdentities"), "The same for node identities"),
    ]],
};

#[rustfmt::skip]
pub(super) static POLICY: Kind = Kind {
    name: "policy", plural: "policies", key: "ID", heading: Some("Name"),
    fields: &[
        ("ID", Always), ("Name", Always), ("Description", Always), ("Datacenters", Always),
        ("Hash", Meta), ("Create Index", Meta), ("Modify Index", Meta),
    ],
    flags: &[&[
        ID, NAME,
        ("rules", WRITE, Content("Rules"), "The rules, @FILE, or - for the standard input"),
        ("valid-datacenter", WRITE, Replace("Datacenters", Plain), "Limit the policy to this datacenter"),
    ]],
};

#[rustfmt::skip]
pub(super) static ROLE: Kind = Kind {
    name: "role", plural: "roles", key: "ID", heading: Some("Name"),
    fields: &[
        ("ID", Always), ("Name", Always), ("Description", Always),
        ("Hash", Meta), ("Create Index", Meta), ("Modify Index", Meta),
    ],
    flags: &[&[ID, NAME], GRANTS],
};

#[rustfmt::skip]
static AUTH_METHOD: Kind = Kind {
    name: "auth-method", plural: "auth-methods", key: "Name", heading: Some("Name"),
    fields: &[
        ("Name", Always), ("Type", Always), ("DisplayName", IfSet), ("Description", Always),
        ("MaxTokenTTL", IfSet), ("TokenLocality", IfSet), ("Global", IfSet),
        ("Create Index", Meta), ("Modify Index", Meta),
    ],
    flags: &[&[
        ("type", &[Create], Required("Type"), "jwt, kubernetes or oidc"),
        NAME,
        ("display-name", WRITE, Text("DisplayName"), "The name in the web interface"),
        ("max-token-ttl", WRITE, Text("MaxTokenTTL"), "The time after which the tokens of logins are deleted"),
        ("token-locality", WRITE, Text("TokenLocality"), "Whether those tokens are local or global [default: local]"),
        ("global", &[Create], True("Global"), "All datacenters get the method and its binding rules"),
        ("config", WRITE, Json("Config"), "The configuration as JSON, @FILE, or - for the standard input"),
        ("kubernetes-host", WRITE, Text("Config.Host"), "The URL of the Kubernetes API"),
        ("kubernetes-ca-cert", WRITE, Content("Config.CACert"), "Its certificate authority as PEM, or @FILE"),
        ("kubernetes-service-account-jwt", WRITE, Content("Config.ServiceAccountJWT"), "A JWT that may review tokens, or @FILE"),
    ]],
};

#[rustfmt::skip]
static BINDING_RULE: Kind = Kind {
    name: "binding-rule", plural: "binding-rules", key: "ID", heading: Some("ID"),
    fields: &[
        ("ID", Always), ("AuthMethod", Always), ("Description", Always), ("BindType", Always),
        ("BindName", Always), ("BindVars", IfSet), ("Selector", Always),
        ("Create Index", Meta), ("Modify Index", Meta),
    ],
    flags: &[&[
        ID,
        ("method", &[Create, List], Required("AuthMethod"), "The name of the auth method"),
        ("bind-type", WRITE, Text("BindType"), "service, node, role, policy or templated-policy [default: service]"),
        ("bind-name", WRITE, Required("BindName"), "The name of what is granted. May contain fields, such as ${value.app}"),
        ("bind-vars", WRITE, Variables("BindVars"), "The variable of a templated policy: name=VALUE"),
        ("selector", WRITE, Text("Selector"), "The condition that a login must meet [default: none]"),
    ]],
};

/// The fields of `acl explain`.
pub(super) const DECISION: &[Field] = &[("Access", Always), ("Source", Always), ("Rule", IfSet)];

/// The labels of the lists from which tokens and roles get permissions.
pub(super) const GRANT_LISTS: [&str; 5] =
    ["Policies", "Roles", "Service Identities", "Node Identities", "Templated Policies"];
