//! The dashboard's editor of stack files.

use std::fs::File;

use serde_json::{from_value, json};
use swarm_client::stack::job;

use super::{SimulatedTerminal, TICK};

impl SimulatedTerminal {
    /// Plans the deployment of an edited file as a manager does for a browser, and writes the result to `plan.json`.
    pub(super) fn plan_edited_file(&self, stack: &str, file: &str) {
        let text = std::fs::read_to_string(self.folder.path().join(file)).unwrap();
        let change = json!({"Kind": "deploy", "Files": [{"Name": file, "Text": text}]});
        let job = from_value(json!({"stack": stack, "operation": {"Plan": change}})).unwrap();
        let mut output = File::create(self.folder.path().join("plan.json")).unwrap();
        let socket = self.socket("root");
        let thread = std::thread::spawn(move || job::run_blocking(job, &socket, &mut output));
        self.complete(async {
            while !thread.is_finished() {
                std::thread::sleep(TICK);
                self.operator.cluster.env.clock.sleep(TICK).await;
            }
        });
        thread.join().unwrap().unwrap();
    }
}
