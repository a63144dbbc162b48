//! The HTML that depends on the user. The agent of the browser renders it, and no cache contains it.

use maud::{Html, html};

use crate::component::{copy, note};
use crate::frame::document;
use crate::link::{Links, form_encoded};

/// The token with which the user has signed in.
#[derive(Clone, Copy, Debug)]
pub struct User<'a> {
    /// Its description.
    pub name: &'a str,
    /// Its public id.
    pub accessor: &'a str,
}

/// An auth method for single sign-on.
#[derive(Clone, Copy, Debug)]
pub struct Provider<'a> {
    /// Its name.
    pub method: &'a str,
    /// Its name for people.
    pub label: &'a str,
}

/// The place of the user's controls in a shared page. Texts are escaped, so none can look like it.
pub(crate) fn controls_slot() -> Html {
    html! { template data-user {} }
}

/// The place of the mark that the token with this accessor is the user's.
pub(crate) fn token_slot(accessor: &str) -> Html {
    html! { template data-token=(accessor) {} }
}

/// Completes a shared page, whose URL below the root is `url`. `None`: access control is off, and the page stays.
pub fn personalise(page: &str, links: &Links, url: &str, user: Option<User<'_>>) -> Option<String> {
    let (start, end) = page.split_once(&controls_slot().into_string())?;
    let Some(User { name, accessor }) = user else {
        let link = html! {
            a.button.plain href=(links.sign_in(url)) aria-label="Sign in" { i.icon.i-access {} span { "Sign in" } }
        };
        return Some([start, &link.into_string(), end].concat());
    };
    let controls = html! {
        form method="post" action=(links.sign_out("")) {
            button.plain aria-label="Sign out" { i.icon.i-out {} span { "Sign out" } }
        }
        small { "Token " b { (name) } }
    };
    let mark = html! { " " span.tag.you { "you" } };
    let end = end.replace(&token_slot(accessor).into_string(), &mark.into_string());
    Some([start, &controls.into_string(), &end].concat())
}

/// The page that asks for a token. `next` is the URL to return to, and `error` why the last attempt failed.
pub fn sign_in(datacenter: &str, next: &str, error: Option<&str>) -> String {
    let (links, title) = (Links::new(0, datacenter), format!("Sign in to {datacenter}"));
    let content = html! {
        p.soft { "What you can see and change depends on your token." }
        form method="post" action=(links.sign_in(next)) {
            @if let Some(text) = error { (note("crit", "alert", &html! { (text) })) }
            (providers_slot())
            // Password managers store the token under this name.
            input name="user" value=(datacenter) autocomplete="username" hidden;
            div {
                label for="token" { "Token" }
                input #token name="token" type="password" autocomplete="current-password" required autofocus
                    spellcheck="false" placeholder="xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
            }
            button.main { "Sign in" }
            button.plain formaction=(links.sign_out(if next.is_empty() { "." } else { next })) formnovalidate {
                "Continue without a token"
            }
        }
    };
    let footer =
        html! { p { "No token yet? Create the first one:" } code { "tribune acl bootstrap" } };
    card(&links, &title, &content, &footer)
}

fn providers_slot() -> Html {
    html! { template data-providers {} }
}

/// Adds the links of single sign-on to the page of the [sign-in](sign_in), or the reason why they are unknown.
pub fn offer(page: &str, next: &str, providers: Result<&[Provider<'_>], &str>) -> String {
    let links = html! {
        @for Provider { method, label } in providers.unwrap_or_default() {
            // The content security policy forbids a form to lead to another site.
            a.button.main href={ "sign-on?" (form_encoded(&[("method", method), ("next", next)])) }
                referrerpolicy="same-origin" { "Continue with " (label) }
        }
        @if let Err(reason) = providers { p.soft { "Single sign-on is not available: " (reason) } }
    };
    page.replace(&providers_slot().into_string(), &links.into_string())
}

/// The page with the secret of a token. `None`: the servers cannot show it. `next` is the link to the token.
pub fn secret(links: &Links, secret: Option<&str>, next: &str) -> String {
    let content = html! {
        @if let Some(secret) = secret {
            p.soft { "Each client that has it gets the permissions of the token." }
            p.objects { code #secret { (secret) } " " (copy(secret, "secret")) }
        } @else {
            p.soft { "The secret is hidden: your token may not read it, or the servers have only its hash." }
        }
        a.button.main href=(next) { "Continue" }
    };
    let footer =
        html! { "With " code { "acl.readable_secrets = false" } ", a secret is shown only once." };
    card(links, "Secret of the token", &content, &footer)
}

/// A page without navigation.
fn card(links: &Links, title: &str, content: &Html, footer: &Html) -> String {
    let body = html! {
        body.alone {
            main.card #main { i.icon.i-mark {} h1 { (title) } (content) }
            footer.under { (footer) }
        }
    };
    document(links, title, &body).into_string()
}
