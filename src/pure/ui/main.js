// The dashboard's entry point: finds out who is logged in, and then follows the cluster.

import { Frame } from "./components/frame.js";
import { Loading, Notice } from "./components/layout.js";
import { Login } from "./components/login.js";
import { Message } from "./components/text.js";
import { loginRequired, messageOf, onSessionChange, sleep } from "./lib/api.js";
import { followCluster } from "./lib/cluster.js";
import { html } from "./lib/html.js";
import { account, loadAccount, takePageSecretFromAddress } from "./lib/session.js";
import { Store, useStore } from "./lib/store.js";
import { render } from "./vendor/preact.js";

const RETRY_DELAY_MS = 3000;
const startupError = new Store("");

function App() {
  const login = useStore(loginRequired), user = useStore(account), error = useStore(startupError);
  if (login) return html`<${Login} reason=${login.reason || (user ? "The session has ended. Log in again." : "")} />`;
  if (user) return html`<${Frame} />`;
  return html`
    <main class="standalone">
      ${error ? html`
        <div class="card">
          <h1>The dashboard is not available</h1>
          <${Notice} tone="bad"><${Message} text=${error} /><//>
          <p>Accounts cannot be checked without a quorum. <code>swarm dashboard</code> on a manager still shows the last known state.</p>
        </div>` : html`<${Loading} />`}
    </main>`;
}

takePageSecretFromAddress();
onSessionChange(() => location.reload());
render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
while (!account.value && !loginRequired.value) {
  await loadAccount().catch((error) => {
    startupError.set(messageOf(error));
    return sleep(RETRY_DELAY_MS);
  });
}
followCluster();
