//! The feature flags of a set.

use maud::{Html, html};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tribune_acl::Resource;
use tribune_base::id::Index;
use tribune_base::text::shell_word;

use crate::component::{heading, hidden, live_every, note};
use crate::frame::Frame;
use crate::link::key_path;
use crate::list::List;
use crate::shell::{ShellCommand, example};
use crate::{Action, Page};

/// The flags of a set, and the sets in it.
#[derive(Clone, Debug)]
pub struct Flags<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The folder below `flags/`. It is empty or ends with a slash.
    pub set: &'a [u8],
    /// The filter.
    pub list: &'a List,
    /// The context that the user tries; empty if there is none.
    pub context: &'a str,
    /// Why that context is invalid.
    pub invalid: Option<&'a str>,
    /// Whether more flags or sets may match the filter than the page has.
    pub is_incomplete: bool,
    /// The inner sets, in the form of `set`.
    pub sets: Vec<&'a [u8]>,
    /// The flags.
    pub rows: Vec<(FlagRow<'a>, FlagDetails)>,
}

/// What only a flag with variants has.
#[derive(Clone, Debug, Default)]
pub struct FlagDetails {
    /// Its kill switch, if its variants are booleans.
    pub switch: Option<KillSwitch>,
    /// Its field `description`, or an empty text.
    pub description: String,
}

/// What the kill switch of a flag does next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KillSwitch {
    /// Gives `false` to each caller.
    TurnOff,
    /// Gives `true` to each caller of a flag without a rule.
    TurnOn,
    /// Applies the rule again.
    Resume,
}

/// A flag.
#[derive(Clone, Debug)]
pub struct FlagRow<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// The last segment of the key.
    pub name: String,
    /// What its value is.
    pub kind: FlagKind,
    /// If a form can change it: the value in base64, the flags and the index of the key.
    pub stored: Option<(String, u64, Index)>,
    /// The variant whose percentage the user can set, and that percentage.
    pub percentage: Option<(String, f64)>,
    /// The result for the context, or why there is none.
    pub tried: Option<Result<Tried, String>>,
}

/// What the value of a flag is.
#[derive(Clone, Debug)]
pub enum FlagKind {
    /// `true` or `false`.
    Boolean(bool),
    /// Another constant, as JSON.
    Constant(String),
    /// A flag in the format of flagd.
    Variants {
        /// Its state.
        is_enabled: bool,
        /// The name of its default variant.
        default: Option<String>,
        /// Whether it has targeting.
        has_rule: bool,
    },
    /// No valid flag, for this reason.
    Broken(String),
}

/// The result of a flag for a context.
#[derive(Clone, Debug)]
pub struct Tried {
    /// The value as JSON. `None`: the program uses its own default.
    pub value: Option<String>,
    /// The reason, as the protocol names it.
    pub reason: &'static str,
}

impl FlagKind {
    /// The position of the flag's switch, if it has one.
    pub const fn is_on(&self) -> Option<bool> {
        match self {
            Self::Boolean(is_on) | Self::Variants { is_enabled: is_on, .. } => Some(*is_on),
            Self::Constant(_) | Self::Broken(_) => None,
        }
    }

    fn description(&self) -> Html {
        let symbol = match (self, self.is_on()) {
            (Self::Broken(_), _) => "s crit",
            (_, Some(false)) => "s none",
            _ => "s pass",
        };
        html! {
            span class=(symbol) aria-hidden="true" {} " "
            @match self {
                Self::Boolean(is_on) => code { (is_on) },
                Self::Constant(json) => code { (short(json)) },
                Self::Variants { is_enabled: false, .. } => "Disabled",
                Self::Variants { default, has_rule, .. } => {
                    @if *has_rule { "By rule, else " }
                    @if let Some(name) = default { code { (short(name)) } } @else { (OWN_DEFAULT) }
                }
                Self::Broken(why) => span.crit-ink { "Broken: " (short(why)) },
            }
        }
    }
}

impl Page for Flags<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Flags"
    }

    fn content(&self) -> Html {
        let (links, folder) =
            (&self.frame.links, format!("flags/{}", String::from_utf8_lossy(self.set)));
        html! {
            (self.heading())
            (self.frame.result())
            @if self.rows.is_empty() && self.sets.is_empty() && self.list.filter.is_empty() {
                (self.frame.empty(html! {
                    div.empty {
                        h2 { "No flags" }
                        p { "A flag is a key below " code { "flags/" } ", which programs read through OpenFeature." }
                        (example(&self.frame.cli("kv put", &[], &[&format!("{folder}dark"), "true"])))
                    }
                }))
            } @else {
                (self.controls())
                @if let Some(why) = self.invalid {
                    (note("crit", "alert", &html! { b { "Not a context. " } (short(why)) }))
                }
                @if !self.sets.is_empty() {
                    nav.page #sets aria-label="Sets" {
                        "Sets" @for it in &self.sets { " " a.button href=(links.flags(it)) { (last(it)) } }
                    }
                }
                div #flags { (self.table()) }
            }
            @if !self.list.is_filtered() { (self.frame.terminal(&self.commands(&folder))) }
        }
    }
}

impl Flags<'_> {
    fn commands(&self, folder: &str) -> [ShellCommand; 2] {
        let set = key_path(self.set, false);
        let base = if set.is_empty() { String::new() } else { format!("/v1/flags/{set}") };
        let target = format!("{}/ofrep/v1/evaluate/flags", base.trim_end_matches('/'));
        let options = match self.context {
            _ if self.context.is_empty() || self.invalid.is_some() => "-X POST ".to_owned(),
            context => format!("-d {} ", shell_word(&format!(r#"{{"context":{context}}}"#))),
        };
        [self.frame.curl_with(&options, &target), self.frame.cli("kv get -recurse", &[], &[folder])]
    }

    fn heading(&self) -> Html {
        let may_create = self.frame.allows(Action::CreateKey, [b"flags/", self.set].concat());
        let actions =
            html! { (live_every(2)) @if may_create { (Action::CreateKey.link("New flag", &[])) } };
        let Some((_, inner)) = self.set.split_last() else {
            return html! { div.top { h1 { "Flags" } div.end { (actions) } } };
        };
        let links = &self.frame.links;
        let outer = inner.iter().rposition(|it| *it == b'/').map(|end| &inner[..=end]);
        let breadcrumbs = html! {
            a href=(links.flags(b"")) { "Flags" }
            @if let Some(outer) = outer { " / " a href=(links.flags(outer)) { (last(outer)) } }
        };
        heading(&breadcrumbs, &html! { (last(self.set)) }, &actions)
    }

    /// The filter and the context are in one form, so that a change of one keeps the other.
    fn controls(&self) -> Html {
        html! {
            form.filter #filter role="search" {
                (self.list.input("flags", "Name of a flag or set"))
                input.context.mono name="context" value=(self.context) aria-label="Context to try"
                    placeholder=r#"{"targetingKey": "user-1"}"# autocomplete="off" spellcheck="false";
                button { "Try" }
            }
        }
    }

    fn table(&self) -> Html {
        let is_tried = !self.context.is_empty() && self.invalid.is_none();
        html! {
            @if !self.rows.is_empty() {
                table {
                    thead {
                        tr {
                            th { "Flag" }
                            th.w2[is_tried] { "Value" }
                            @if is_tried { th { "Result" } }
                            th { span.vh { "Actions" } }
                        }
                    }
                    @for (row, details) in &self.rows { (self.row(row, details, is_tried)) }
                }
            } @else if self.sets.is_empty() { (self.list.no_match("flags")) }
            @if self.is_incomplete { p.page { "These are the first ones. The filter finds others." } }
        }
    }

    fn row(&self, row: &FlagRow<'_>, details: &FlagDetails, is_tried: bool) -> Html {
        let switch = details.switch;
        let link = self.frame.links.key(row.key);
        let name = row.key.rsplit(|it| *it == b'/').next().unwrap_or_default();
        let name = percent_encode(name, NON_ALPHANUMERIC);
        html! {
            tbody id={ "f-" (name) } {
                tr {
                    td.fill {
                        a.name href=(link) { (row.name) }
                        @if !details.description.is_empty() { p.soft { (short(&details.description)) } }
                    }
                    td.fill.w2[is_tried] {
                        @match switch {
                            Some(KillSwitch::TurnOn) => (FlagKind::Boolean(false).description()),
                            Some(KillSwitch::Resume) => { (FlagKind::Boolean(false).description()) ", its rule is suspended" }
                            Some(KillSwitch::TurnOff) | None => (row.kind.description()),
                        }
                    }
                    @if is_tried { td.fill { (row.result()) } }
                    td {
                        div.flag {
                            @if self.frame.may_write(Resource::Key, row.key) {
                                form method="post" action={ "./" (name) } { (row.controls(switch)) }
                            }
                            a.button.plain href={ (link) "#versions" } aria-label={ "History of " (row.name) } {
                                "History"
                            }
                        }
                    }
                }
            }
        }
    }
}

impl FlagRow<'_> {
    fn result(&self) -> Html {
        html! {
            @match &self.tried {
                Some(Ok(Tried { value, reason })) => {
                    @if let Some(json) = value { code { (short(json)) } } @else { (OWN_DEFAULT) }
                    " " small { (reason) }
                }
                Some(Err(why)) => span.crit-ink { (short(why)) },
                None => span.crit-ink { "Broken" },
            }
        }
    }

    /// The button of the percentage comes first, because Enter in a field presses the first one.
    fn controls(&self, kill_switch: Option<KillSwitch>) -> Html {
        let Some((bytes, flags, index)) = &self.stored else { return html! {} };
        let switch = match (&self.kind, self.kind.is_on() == Some(true)) {
            (FlagKind::Boolean(_), true) => "Turn off",
            (FlagKind::Boolean(_), false) => "Turn on",
            (_, true) => "Disable",
            (_, false) => "Enable",
        };
        let kill_switch = kill_switch.map(|it| match it {
            KillSwitch::TurnOff => "Turn off",
            KillSwitch::TurnOn => "Turn on",
            KillSwitch::Resume => "Resume",
        });
        html! {
            (hidden("bytes", bytes)) (hidden("flags", flags)) (hidden("cas", index.0))
            @if let Some((variant, percent)) = &self.percentage {
                input type="number" name="percent" value=(percent) min="0" max="100" step="0.01" required
                    aria-label={ "Percentage of " (self.name) };
                span { "% " (short(variant)) }
                button name="do" value="percentage" aria-label={ "Set the percentage of " (self.name) } { "Set" }
            }
            @for (word, label) in [("switch", switch)].into_iter().chain(kill_switch.map(|it| ("kill-switch", it))) {
                button.switch name="do" value=(word) formnovalidate title=[effect(label)] aria-label={ (label) " " (self.name) } { (label) }
            }
        }
    }
}

/// What the two buttons do that users confuse.
fn effect(label: &str) -> Option<&'static str> {
    match label {
        "Turn off" => Some("Every caller gets false"),
        "Disable" => Some("Each program uses the default in its code"),
        _ => None,
    }
}

/// The name of a set without the sets around it.
fn last(set: &[u8]) -> String {
    String::from_utf8_lossy(set.rsplit(|it| *it == b'/').nth(1).unwrap_or_default()).into_owned()
}

/// The beginning of a text. The page of the key has the whole value.
fn short(text: &str) -> Html {
    let end = text.floor_char_boundary(SHOWN_MAX);
    html! { (text[..end]) @if end < text.len() { "…" } }
}

const OWN_DEFAULT: &str = "the program's default";

const SHOWN_MAX: usize = 160;
