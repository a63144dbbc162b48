//! The commands with which a terminal gets the content of a page.
//!
//! Each names the datacenter of the page, because the agent may be in another one. Without a leader, it accepts the
//! last known state, like the page. All users get the same HTML, so the script puts the address of the page into the
//! marked elements.

use maud::{Html, html};
use tribune_base::text::shell_word;

use crate::frame::Frame;
use crate::link::segment;

/// A command, and its name in the footer.
pub(crate) struct ShellCommand {
    pub(crate) label: &'static str,
    pub(crate) line: Html,
}

impl Frame<'_> {
    /// A GET request. `target` is a path with its query, and is already encoded.
    pub(crate) fn curl(&self, target: &str) -> ShellCommand {
        self.curl_with("", target)
    }

    /// Like [`curl`](Self::curl), after `options`, which end with a space.
    pub(crate) fn curl_with(&self, options: &str, target: &str) -> ShellCommand {
        let separator = if target.contains('?') { '&' } else { '?' };
        let line = html! {
            "curl " (options)
            @if self.has_acl { r#"-H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "# }
            "'" span data-address { "localhost:8500" } (target) (separator) "dc=" (segment(self.datacenter))
            @if self.is_unconfirmed { "&stale" } "'"
        };
        ShellCommand { label: "API", line }
    }

    /// A command of `tribune`. `flags` are names with their values.
    pub(crate) fn cli(
        &self,
        command: &str,
        flags: &[(&str, &str)],
        arguments: &[&str],
    ) -> ShellCommand {
        let line = html! {
            (program(command))
            @if self.is_unconfirmed { " -stale" }
            @for (name, value) in [("datacenter", self.datacenter)].iter().chain(flags) {
                " -" (name) "=" (shell_word(value))
            }
            @if arguments.first().is_some_and(|it| it.starts_with('-')) { " --" }
            @for argument in arguments { " " (shell_word(argument)) }
        };
        ShellCommand { label: "Command", line }
    }

    /// A command of `tribune` that the agent answers for all datacenters.
    pub(crate) fn cli_of_agent(command: &str) -> ShellCommand {
        ShellCommand { label: "Command", line: program(command) }
    }

    /// The footer of a page.
    pub(crate) fn terminal(&self, commands: &[ShellCommand]) -> Html {
        html! {
            @if !commands.is_empty() {
                footer.shell aria-label="The same from a terminal" {
                    @for ShellCommand { label, line } in commands {
                        span { (label) }
                        span {
                            code { (line) } " "
                            button.copy.script type="button" data-copy aria-label="Copy command" { i.icon.i-copy {} }
                        }
                    }
                    @if self.has_acl {
                        span { "Token" }
                        span {
                            "Set " var { "CONSUL_HTTP_TOKEN" } " to your token first."
                            @if commands.iter().any(|it| it.label == DNS) {
                                " DNS answers only if the agent has a DNS token that may read this."
                            }
                        }
                    }
                }
            }
        }
    }
}

/// A question for the SRV records of a name.
pub(crate) fn dig(name: &str) -> ShellCommand {
    let line = html! { "dig @" span data-host { "localhost" } " -p 8600 -q " (shell_word(name)) " SRV +short" };
    ShellCommand { label: DNS, line }
}

/// The first command for a page that is empty.
pub(crate) fn example(command: &ShellCommand) -> Html {
    html! { pre.block tabindex="0" { code { (command.line) } } }
}

const DNS: &str = "DNS";

fn program(command: &str) -> Html {
    html! { "tribune " (command) span data-address-flag {} }
}
