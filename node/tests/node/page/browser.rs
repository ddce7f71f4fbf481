//! Drives headless Chromium through the DevTools protocol: JSON messages on two pipes, each terminated by a zero byte.

use crate::retry::Retry;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Long enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Viewport widths in pixels.
pub(crate) const DESKTOP: u32 = 1280;
pub(crate) const PHONE: u32 = 390;

/// The colour scheme that the operating system prefers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Theme {
    Light,
    Dark,
}

impl Theme {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Light => "light",
            Self::Dark => "dark",
        }
    }
}

/// A browser with one tab. Dropping it kills the process.
pub(crate) struct Browser {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
    session: String,
    last_id: u64,
    _profile: TempDir,
}

impl Browser {
    /// Starts the browser that `$CHROMIUM` names, or one that is installed. `None` if there is none and none is required.
    pub(crate) fn start() -> Option<Self> {
        let required = std::env::var("CHROMIUM").ok();
        let names = ["chromium", "chromium-browser", "google-chrome"];
        let runs = |name: &&str| {
            Command::new(name).arg("--version").output().is_ok_and(|output| output.status.success())
        };
        let found = required.as_deref().or_else(|| names.into_iter().find(runs));
        let Some(name) = found else {
            eprintln!("this test needs Chromium and has not run: `apt install chromium` (.ci/run does)");
            return None;
        };
        let profile = tempfile::tempdir().expect("a directory");
        let mut child = Command::new("sh")
            // The browser reads from file descriptor 3 and writes to 4.
            .args(["-c", "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null", name])
            .args([
                "--headless=new",
                "--remote-debugging-pipe",
                "--no-sandbox",
                "--disable-gpu",
                "--hide-scrollbars",
            ])
            .args([
                "--disable-dev-shm-usage",
                "--no-first-run",
                "--disable-background-networking",
                "--no-proxy-server",
            ])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .arg("about:blank")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell starts");
        let requests = child.stdin.take().expect("a pipe");
        let responses = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut browser =
            Self { child, requests, responses, session: String::new(), last_id: 0, _profile: profile };
        browser.attach_new_window("about:blank");
        browser.call("Page.enable", json!({}));
        browser.emulate(DESKTOP, Theme::Light);
        Some(browser)
    }

    /// Sends a command and waits for its response. Ignores events.
    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut message = json!({ "id": self.last_id, "method": method, "params": params });
        if !self.session.is_empty() {
            message["sessionId"] = self.session.clone().into();
        }
        write!(self.requests, "{message}\0").expect("the request pipe is open");
        loop {
            let mut response = Vec::new();
            self.responses.read_until(0, &mut response).expect("the response pipe is readable");
            assert!(response.pop().is_some(), "the browser has ended; does $CHROMIUM name one?");
            let mut response: Value = serde_json::from_slice(&response).expect("JSON");
            if response["id"] == self.last_id {
                assert!(response.get("error").is_none(), "{method}: {response}");
                return response["result"].take();
            }
        }
    }

    /// Navigates to `url`.
    pub(crate) fn open(&mut self, url: &str) {
        let opened = self.call("Page.navigate", json!({ "url": url }));
        assert!(opened.get("errorText").is_none(), "{url}: {opened}");
    }

    /// Opens `url` in another window, and waits until `selector` matches there. The window stays open.
    pub(crate) fn open_in_new_window(&mut self, url: &str, selector: &str) {
        let session = self.session.clone();
        self.attach_new_window(url);
        self.wait_for(selector);
        self.session = session;
    }

    /// Opens a window, and directs further commands to it.
    fn attach_new_window(&mut self, url: &str) {
        // Commands without a session go to the browser itself.
        self.session.clear();
        let target = self.call("Target.createTarget", json!({ "url": url, "newWindow": true }));
        let attached =
            self.call("Target.attachToTarget", json!({ "targetId": target["targetId"], "flatten": true }));
        self.session = attached["sessionId"].as_str().expect("a session").to_owned();
    }

    /// Evaluates a JavaScript expression, and awaits it if it is a promise.
    pub(crate) fn value(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let mut response = self.call("Runtime.evaluate", params);
        assert!(response.get("exceptionDetails").is_none(), "{expression}: {response}");
        response["result"]["value"].take()
    }

    /// Waits until an expression is true. An exception counts as false.
    pub(crate) fn until(&mut self, expression: &str) {
        let guarded =
            format!("(() => {{ try {{ return Boolean({expression}); }} catch {{ return false; }} }})()");
        let result =
            Retry::within(TIMEOUT).try_run(|| if self.value(&guarded) == true { Ok(()) } else { Err(()) });
        if result.is_err() {
            let text = self.value("document.body.innerText");
            panic!("timed out waiting for: {expression}\nPage text:\n{}", text.as_str().unwrap_or("nothing"));
        }
    }

    /// Waits until an element matches `selector`.
    pub(crate) fn wait_for(&mut self, selector: &str) {
        self.until(&element(selector));
    }

    /// Waits until the first match of `selector` contains `text`.
    pub(crate) fn wait_for_text(&mut self, selector: &str, text: &str) {
        self.until(&format!("{}.innerText.includes({})", element(selector), json!(text)));
    }

    /// Waits until exactly `count` elements match `selector`.
    pub(crate) fn wait_for_count(&mut self, selector: &str, count: usize) {
        self.until(&format!("document.querySelectorAll({}).length === {count}", json!(selector)));
    }

    /// Waits for an element and clicks it.
    pub(crate) fn click(&mut self, selector: &str) {
        self.until(&format!("({}.click(), true)", element(selector)));
    }

    /// Waits for a button with this label inside `container`, and clicks it.
    pub(crate) fn click_button(&mut self, container: &str, label: &str) {
        let buttons = format!("[...document.querySelectorAll({})]", json!(format!("{container} button")));
        let button = format!("{buttons}.find((button) => button.innerText.trim() === {})", json!(label));
        self.until(&format!("({button}.click(), true)"));
    }

    /// Waits for a form control, sets its value, and fires the events of an edit.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        let control = format!("Object.assign({}, {})", element(selector), json!({ "value": text }));
        let dispatch = format!("{control}.dispatchEvent(new Event(type, {{ bubbles: true }}))");
        self.until(&format!("['input', 'change'].map((type) => {dispatch})"));
    }

    /// Presses and releases a key.
    pub(crate) fn press(&mut self, key: &str) {
        for kind in ["keyDown", "keyUp"] {
            let text = if kind == "keyDown" && key.len() == 1 { key } else { "" };
            let code = match key {
                " " => 32,
                "Escape" => 27,
                _ => 0,
            };
            let event = json!({ "type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Sets the viewport's width and the preferred theme.
    pub(crate) fn emulate(&mut self, width: u32, theme: Theme) {
        let metrics = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
        let scheme = json!({ "name": "prefers-color-scheme", "value": theme.name() });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [scheme] }));
    }

    /// Saves a screenshot of the window.
    pub(crate) fn screenshot(&mut self, path: &Path) {
        let taken = self.call("Page.captureScreenshot", json!({ "format": "png" }));
        let data = taken["data"].as_str().expect("a picture");
        let image = BASE64_STANDARD.decode(data).expect("Base64");
        std::fs::write(path, image).expect("the picture can be written");
    }
}

/// The JavaScript expression for the first match of `selector`.
fn element(selector: &str) -> String {
    format!("document.querySelector({})", json!(selector))
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
