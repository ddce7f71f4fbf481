//! Chromium without a window, spoken to over the DevTools protocol: one JSON message after another on two pipes, each ended
//! by a zero byte.

use crate::retry::Retry;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Long enough for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A browser with one page. Ends with its guard.
pub(crate) struct Browser {
    child: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    session: String,
    last: u64,
    _profile: TempDir,
}

impl Browser {
    /// Starts the browser that `$CHROMIUM` names, or one that is installed. `None` if there is none and none is demanded.
    pub(crate) fn start() -> Option<Self> {
        let demanded = std::env::var("CHROMIUM").ok();
        let names = ["chromium", "chromium-browser", "google-chrome"];
        let runs = |name: &&str| {
            Command::new(name).arg("--version").output().is_ok_and(|said| said.status.success())
        };
        let found = demanded.as_deref().or_else(|| names.into_iter().find(runs));
        let Some(name) = found else {
            eprintln!("this test needs Chromium and has not run: `apt install chromium` (.ci/run does)");
            return None;
        };
        let profile = tempfile::tempdir().expect("a directory");
        let mut child = Command::new("sh")
            // The browser reads from 3 and writes to 4.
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
        let to = child.stdin.take().expect("a pipe");
        let from = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut browser = Self { child, to, from, session: String::new(), last: 0, _profile: profile };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached =
            browser.call("Target.attachToTarget", json!({ "targetId": target["targetId"], "flatten": true }));
        browser.session = attached["sessionId"].as_str().expect("a session").to_owned();
        browser.call("Page.enable", json!({}));
        Some(browser)
    }

    /// Sends a command and waits for its answer; events on the way are passed over.
    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.last += 1;
        let mut message = json!({ "id": self.last, "method": method, "params": params });
        if !self.session.is_empty() {
            message["sessionId"] = self.session.clone().into();
        }
        write!(self.to, "{message}\0").expect("the browser listens");
        loop {
            let mut answer = Vec::new();
            self.from.read_until(0, &mut answer).expect("the browser speaks");
            assert!(answer.pop().is_some(), "the browser has ended; does $CHROMIUM name one?");
            let mut answer: Value = serde_json::from_slice(&answer).expect("JSON");
            if answer["id"] == self.last {
                assert!(answer.get("error").is_none(), "{method}: {answer}");
                return answer["result"].take();
            }
        }
    }

    /// Opens an address.
    pub(crate) fn open(&mut self, url: &str) {
        let opened = self.call("Page.navigate", json!({ "url": url }));
        assert!(opened.get("errorText").is_none(), "{url}: {opened}");
    }

    /// Opens an address in so many more windows, and leaves them to themselves.
    pub(crate) fn open_beside(&mut self, url: &str, windows: usize) {
        // The browser itself opens windows, not a page of it.
        let session = std::mem::take(&mut self.session);
        for _ in 0..windows {
            self.call("Target.createTarget", json!({ "url": url, "newWindow": true }));
        }
        self.session = session;
    }

    /// What an expression is on the page; promises are waited for.
    pub(crate) fn value(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let mut answer = self.call("Runtime.evaluate", params);
        assert!(answer.get("exceptionDetails").is_none(), "{expression}: {answer}");
        answer["result"]["value"].take()
    }

    /// Waits until an expression is true on the page. One that fails is not true yet.
    pub(crate) fn until(&mut self, expression: &str) {
        let tried =
            format!("(() => {{ try {{ return Boolean({expression}); }} catch {{ return false; }} }})()");
        let result =
            Retry::within(PATIENCE).try_run(|| if self.value(&tried) == true { Ok(()) } else { Err(()) });
        if result.is_err() {
            let text = self.value("document.body.innerText");
            panic!(
                "it never becomes true: {expression}\nThe page says:\n{}",
                text.as_str().unwrap_or("nothing")
            );
        }
    }

    /// Presses a key, as somebody does who has no mouse.
    pub(crate) fn press(&mut self, key: &str) {
        for kind in ["keyDown", "keyUp"] {
            let text = if kind == "keyDown" { key } else { "" };
            let code = if key == " " { 32 } else { 0 };
            let event = json!({ "type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// The size of the window, and whether the user likes it dark.
    pub(crate) fn look(&mut self, width: u32, height: u32, is_dark: bool) {
        let metrics =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
        let scheme =
            json!({ "name": "prefers-color-scheme", "value": if is_dark { "dark" } else { "light" } });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [scheme] }));
    }

    /// Takes a picture of the window.
    pub(crate) fn picture(&mut self, path: &Path) {
        let taken = self.call("Page.captureScreenshot", json!({ "format": "png" }));
        let data = taken["data"].as_str().expect("a picture");
        std::fs::write(path, from_base64(data)).expect("the picture can be written");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn from_base64(text: &str) -> Vec<u8> {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digit = |byte: u8| DIGITS.iter().position(|digit| *digit == byte).expect("base64");
    let digits: Vec<usize> = text.trim_end_matches('=').bytes().map(digit).collect();
    let bytes = |group: &[usize]| {
        let word = group.iter().enumerate().fold(0, |word, (at, digit)| word | digit << (18 - 6 * at));
        let bytes = [word >> 16, word >> 8, word].map(|byte| (byte & 0xff) as u8);
        bytes.into_iter().take(group.len() - 1).collect::<Vec<_>>()
    };
    digits.chunks(4).flat_map(bytes).collect()
}
