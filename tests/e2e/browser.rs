//! A headless Chromium that tests drive by its DevTools protocol: JSON over two pipes, each message ending with a zero byte.
//!
//! An error of the page's script, or something that its security policy refuses, fails the test.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use swarm::domain::text::base64;

use crate::lab::{Lab, state};

/// The Debian names of the Chromium binary, smallest package first.
const PROGRAMS: [&str; 2] = ["chromium-headless-shell", "chromium"];
/// The protocol is on the descriptors 3 and 4.
const START: &str = r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#;

pub(crate) struct Browser {
    process: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
    asked: u64,
    session: Value,
}

impl Drop for Browser {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

impl Browser {
    /// Starts Chromium in a host's isolated network namespace. Returns `None` if Chromium is not installed.
    pub(crate) fn start(lab: &Lab, host: usize) -> Option<Self> {
        let is_there = |name: &&str| {
            let found = Command::new("sh").args(["-c", "command -v \"$0\"", name]).output();
            found.unwrap().status.success()
        };
        let Some(program) = PROGRAMS.into_iter().find(is_there) else {
            crate::skip::skip(&format!(
                "this machine has no Chromium: apt-get install {}",
                PROGRAMS[0]
            ));
            return None;
        };
        let profile = format!("--user-data-dir={}", state().join("chromium").display());
        let flags = ["--headless", "--no-sandbox", "--remote-debugging-pipe", &profile];
        let spawn = || {
            let mut command = Command::new("sh");
            command.args(["-c", START, program]).args(flags);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()
        };
        let mut process = lab.in_network_namespace(host, spawn).unwrap();
        let (to, from) = (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        let mut browser =
            Self { process, to, from: BufReader::new(from), asked: 0, session: Value::Null };
        let page = browser.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = browser.call("Target.attachToTarget", &attach)["sessionId"].take();
        for domain in ["Runtime.enable", "Log.enable"] {
            browser.call(domain, &json!({}));
        }
        browser.resize(1400, 900);
        Some(browser)
    }

    /// Gives the window another size.
    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", &size);
    }

    /// Accepts the certificates of the lab's managers, whose CA the browser does not know.
    pub(crate) fn accept_unknown_certificates(&mut self) {
        self.call("Security.setIgnoreCertificateErrors", &json!({ "ignore": true }));
    }

    /// Opens a page.
    pub(crate) fn open(&mut self, address: &str) {
        self.call("Page.navigate", &json!({ "url": address }));
    }

    fn call(&mut self, method: &str, parameters: &Value) -> Value {
        self.asked += 1;
        let mut message = json!({ "id": self.asked, "method": method, "params": parameters });
        if !self.session.is_null() {
            message["sessionId"] = self.session.clone();
        }
        self.to.write_all(format!("{message}\0").as_bytes()).unwrap();
        loop {
            let mut answer = Vec::new();
            self.from.read_until(0, &mut answer).unwrap();
            assert_eq!(answer.pop(), Some(0), "Chromium has ended");
            let mut answer: Value = serde_json::from_slice(&answer).unwrap();
            let is_refusal = answer["params"]["entry"]["source"] == "security";
            assert!(answer["method"] != "Runtime.exceptionThrown" && !is_refusal, "{answer}");
            if answer["id"] == self.asked {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].take();
            }
        }
    }

    /// Evaluates an expression in the page and returns its value, awaiting it if it is a promise.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let evaluate =
            json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let mut said = self.call("Runtime.evaluate", &evaluate);
        assert!(said["exceptionDetails"].is_null(), "{expression}: {said}");
        said["result"]["value"].take()
    }

    /// The texts of all elements that a selector finds, one a line.
    pub(crate) fn texts(&mut self, selector: &str) -> String {
        let all = format!("[...document.querySelectorAll({selector:?})]");
        let texts = self.evaluate(&format!("{all}.map((it) => it.textContent).join('\\n')"));
        texts.as_str().unwrap().to_owned()
    }

    /// Presses the mouse on the element with a text, as a user does.
    pub(crate) fn click(&mut self, selector: &str, text: &str) {
        let place = self.evaluate(&format!(
            "(() => {{ const it = [...document.querySelectorAll({selector:?})].find((it) => \
             it.textContent === {text:?}); it.scrollIntoView({{ block: 'center' }}); const box \
             = it.getBoundingClientRect(); return [box.x + box.width / 2, box.y + box.height / 2]; \
             }})()"
        ));
        for kind in ["mousePressed", "mouseReleased"] {
            let button = json!({ "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1 });
            self.call("Input.dispatchMouseEvent", &button);
        }
    }

    /// Replaces the content of an input with a text.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        self.evaluate(&format!("document.querySelector({selector:?}).focus()"));
        self.evaluate(&format!("document.querySelector({selector:?}).select()"));
        self.call("Input.insertText", &json!({ "text": text }));
    }

    /// Saves a screenshot of the page, if screenshots were requested.
    pub(crate) fn screenshot(&mut self, name: &str) {
        let Some(folder) = std::env::var_os("SWARM_PICTURES") else { return };
        for theme in ["light", "dark"] {
            let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": theme }] });
            self.call("Emulation.setEmulatedMedia", &media);
            let screenshot =
                self.call("Page.captureScreenshot", &json!({ "captureBeyondViewport": true }));
            let screenshot = base64::decode(screenshot["data"].as_str().unwrap()).unwrap();
            let file = Path::new(&folder).join(format!("{name}-{theme}.png"));
            std::fs::write(file, screenshot).unwrap();
        }
    }
}
