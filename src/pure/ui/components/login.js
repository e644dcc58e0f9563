// The login at a manager, with an API token or an OIDC identity provider.

import { change, messageOf, setPageSecret } from "../lib/api.js";
import { html, useEffect, useRef, useState } from "../lib/html.js";
import { useResource } from "../lib/resource.js";
import { saveReturnAddress } from "../lib/session.js";
import { Field, valueOf } from "./form.js";
import { Notice } from "./layout.js";
import { CommandLine, Message } from "./text.js";

/** @import { LoginProvider } from "../api-types.js" */

/** Whether `swarm dashboard` serves the page. Managers serve it only over HTTPS. */
const IS_PROXIED = location.protocol === "http:";

/** @param {{ title: string, error: string }} props */
function Heading({ title, error }) {
  useEffect(() => { document.title = title; }, [title]);
  return html`
    <div class="row"><img src="icon.svg" alt="" width="28" height="28" /><h1>${title}</h1></div>
    <div role="alert" hidden=${!error}>${error && html`<${Notice} tone="bad"><${Message} text=${error} /><//>`}</div>`;
}

/** @param {{ reason: string }} props */
function LoginForm({ reason }) {
  /** @type {import("../lib/resource.js").Resource<LoginProvider[]>} */
  const providers = useResource("/x/v1/login", {}, { intervalMs: 0 });
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const [token, setToken] = useState("");
  const [{ isPending, error }, setAttempt] = useState({ isPending: false, error: reason });
  useEffect(() => input.current?.focus(), []);
  /** @param {Event} event */
  const logIn = async (event) => {
    event.preventDefault();
    if (isPending) return;
    setAttempt({ isPending: true, error: "" });
    try {
      setPageSecret((await change("POST", "/x/v1/login", { Token: token.trim() })).Page);
      location.reload();
    } catch (failure) {
      setAttempt({ isPending: false, error: messageOf(failure) });
      input.current?.select();
    }
  };
  return html`
    <form class="card" onSubmit=${logIn}>
      <${Heading} title="Log in to swarm" error=${error} />
      ${providers.data?.map(({ Name: name }) => html`
        <a class="button" href="/x/v1/login/${encodeURIComponent(name)}" onClick=${saveReturnAddress}>Log in with ${name}</a>`)}
      <${Field} label="Token" hint=${html`An admin creates one with <code>swarm token create NAME</code>.`}>
        <input ref=${input} type="password" autocomplete="current-password" required value=${token}
          onInput=${(/** @type {Event} */ event) => setToken(valueOf(event))} />
      <//>
      <button class="primary">${isPending ? "Logging in…" : "Log in"}</button>
    </form>`;
}

/**
 * `swarm dashboard` uses the credentials of its command line, so a login in the browser would not help.
 * @param {{ reason: string }} props
 */
const ProxySessionEnded = ({ reason }) => html`
  <div class="card">
    <${Heading} title="The session has ended" error=${reason} />
    <p>Run the command again, and open the address that it prints.</p>
    <${CommandLine} command="swarm dashboard" />
  </div>`;

/** @param {{ reason: string }} props Why the last session has ended, if there was one. */
export const Login = ({ reason }) => html`<main class="standalone"><${IS_PROXIED ? ProxySessionEnded : LoginForm} reason=${reason} /></main>`;
