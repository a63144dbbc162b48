//! A headless Chromium.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::client::Client;
use tribune_tests::ports::Ports;

/// A browser that is controlled through the `WebDriver` protocol of the W3C.
pub(crate) struct Browser {
    driver: Child,
    client: RefCell<Client>,
    session: String,
    /// The root of the web interface.
    root: String,
    /// Reserves the port of the driver.
    _ports: Ports,
    /// One browser runs at a time, because it keeps several cores busy.
    _turn: MutexGuard<'static, ()>,
}

impl Browser {
    /// Starts a browser for the pages of `agent`.
    pub(crate) fn start(agent: &Agent, has_scripts: bool) -> Self {
        static TURN: Mutex<()> = Mutex::new(());
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let ports = Ports::reserve();
        let port = ports.list()[0];
        let mut command = clean_command("chromedriver");
        command.arg(format!("--port={port}")).stdout(Stdio::null()).stderr(Stdio::null());
        let driver = command.spawn().expect("`chromedriver` is installed");
        let timeout = Duration::from_secs(60);
        let client = Client::new(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), timeout);
        let root = format!("http://{}/ui/", agent.http);
        let mut browser = Self {
            driver,
            client: client.into(),
            session: String::new(),
            root,
            _ports: ports,
            _turn,
        };
        eventually("the driver answers", || {
            browser.try_call("GET", "/status", &Value::Null).is_some()
        });
        let mut options = json!({ "args": ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1280,800"] });
        if !has_scripts {
            options["prefs"] = json!({ "profile.managed_default_content_settings.javascript": 2 });
        }
        let wanted =
            json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": options } } });
        let session = browser.call("POST", "/session", &wanted);
        browser.session = format!("/session/{}", session["sessionId"].as_str().unwrap());
        browser
    }

    fn try_call(&self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.client.borrow_mut().call(method, path, body.as_bytes()).ok()?;
        Some(serde_json::from_slice::<Value>(&answer.body).ok()?["value"].take())
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let value = self.try_call(method, path, body).unwrap();
        assert!(value.get("error").is_none(), "{path} {body}: {value}");
        value
    }

    pub(crate) fn open(&self, page: &str) {
        let url = format!("{}{page}", self.root);
        self.call("POST", &format!("{}/url", self.session), &json!({ "url": url }));
    }

    /// Evaluates an expression in the page. This works also if the page may not execute scripts itself.
    pub(crate) fn eval(&self, expression: &str) -> Value {
        let body = json!({ "script": format!("return {expression}"), "args": [] });
        self.call("POST", &format!("{}/execute/sync", self.session), &body)
    }

    /// Waits until an expression is true. It may fail while the browser loads the next page.
    #[track_caller]
    pub(crate) fn wait_until(&self, expression: &str) {
        let script = format!("return document.readyState == 'complete' && !!({expression})");
        let (path, body) =
            (format!("{}/execute/sync", self.session), json!({ "script": script, "args": [] }));
        eventually(expression, || self.try_call("POST", &path, &body) == Some(true.into()));
    }

    /// Waits until the first element that matches `selector` contains `text`.
    #[track_caller]
    pub(crate) fn wait_for(&self, selector: &str, text: &str) {
        self.wait_until(&format!(
            "document.querySelector({selector:?})?.innerText.includes({text:?})"
        ));
    }

    /// Presses Tab until the name of the focused control starts with `name`.
    #[track_caller]
    pub(crate) fn tab_to(&self, name: &str) {
        let focused = "document.activeElement";
        let is_found = format!(
            "!{focused}.matches('body, main') && ({focused}.ariaLabel ?? {focused}.innerText).startsWith({name:?})"
        );
        for _ in 0..100 {
            if self.eval(&is_found) == true {
                return;
            }
            // In the editor, Tab alone indents.
            if self.eval(&format!("{focused}.matches('[data-editor] textarea')")) == true {
                self.press(ESCAPE);
            }
            self.press(TAB);
        }
        panic!("the keyboard does not reach {name:?}");
    }

    /// Uses a button or a link with the keyboard.
    #[track_caller]
    pub(crate) fn choose(&self, name: &str) {
        self.tab_to(name);
        self.press(ENTER);
    }

    /// Opens the question of an action, types `text`, confirms it, and waits for the result.
    #[track_caller]
    pub(crate) fn act(&self, action: &str, text: &str, result: &str) {
        self.choose(action);
        self.wait_until("document.activeElement.closest('#question')");
        self.press(text);
        self.choose(action);
        self.wait_for(".note", result);
    }

    pub(crate) fn press(&self, keys: &str) {
        let keys = keys.chars().flat_map(|it| ["keyDown", "keyUp"].map(|kind| (kind, it)));
        let keys: Vec<_> = keys.map(|(kind, it)| json!({ "type": kind, "value": it })).collect();
        let body = json!({ "actions": [{ "type": "key", "id": "keys", "actions": keys }] });
        self.call("POST", &format!("{}/actions", self.session), &body);
    }

    pub(crate) fn devtools(&self, command: &str, parameters: &Value) -> Value {
        let body = json!({ "cmd": command, "params": parameters });
        self.call("POST", &format!("{}/goog/cdp/execute", self.session), &body)
    }
}

impl Drop for Browser {
    #[allow(clippy::print_stderr, reason = "the page explains why a test has failed")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let body = json!({ "script": "return location + document.body.innerText", "args": [] });
            let page = self.try_call("POST", &format!("{}/execute/sync", self.session), &body);
            eprintln!("the browser shows: {page:?}");
        }
        let _ = self.try_call("DELETE", &self.session, &Value::Null);
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

pub(crate) const ENTER: &str = "\u{e007}";
pub(crate) const ESCAPE: &str = "\u{e00c}";
pub(crate) const TAB: &str = "\u{e004}";
