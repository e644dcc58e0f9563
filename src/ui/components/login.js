// The login at a manager, with an API token or an OIDC identity provider.

import { change, messageOf, setPageSecret } from "../lib/api.js";
import { html, useState } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { Field, valueOf } from "./form.js";
import { Notice } from "./layout.js";
import { Message } from "./text.js";

/** @param {{ reason: string }} props Why the last session has ended, if there was one. */
export function Login({ reason }) {
  /** @type {import("../lib/resource.js").Resource<{ Name: string }[]>} */
  const providers = useResource("/x/v1/login", {}, { intervalMs: 0 });
  const [token, setToken] = useState("");
  const [error, setError] = useState(reason);
  /** @param {Event} event */
  const logIn = async (event) => {
    event.preventDefault();
    try {
      setPageSecret((await change("POST", "/x/v1/login", { Token: token.trim() })).Page);
      location.reload();
    } catch (failure) {
      setError(messageOf(failure));
    }
  };
  return html`
    <main class="standalone">
      <form class="card" onSubmit=${logIn}>
        <div class="row"><img src="icon.svg" alt="" width="28" height="28" /><h1>Log in to swarm</h1></div>
        ${error && html`<div role="alert"><${Notice} tone="bad"><${Message} text=${error} /><//></div>`}
        ${providers.data?.map(({ Name: name }) => html`<a class="button" href="/x/v1/login/${encodeURIComponent(name)}">Log in with ${name}</a>`)}
        <${Field} label="Token" hint=${html`An admin creates one with <code>swarm token create NAME</code>.`}>
          <input type="password" autocomplete="current-password" required autofocus value=${token}
            onInput=${(/** @type {Event} */ event) => setToken(valueOf(event))} />
        <//>
        <button class="primary">Log in</button>
      </form>
    </main>`;
}
