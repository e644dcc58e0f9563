// The fields of the repository that a stack follows.

import { Checkbox, Field, TextInput } from "../../../components/form.js";
import { html } from "../../../lib/html.js";
import { may } from "../../../lib/session.js";
import { ValueArea } from "../../secrets-and-configs/content.js";
import { useLimits } from "../limits.js";

/** @import { GitSourceSpec } from "../../../api-types.js" */

/** @typedef {ReturnType<typeof repositoryValues>} RepositoryValues */

/**
 * Returns the form's initial values. Credentials start empty, which keeps the stored ones.
 * @param {GitSourceSpec} [spec]
 */
export const repositoryValues = (spec) => ({
  url: spec?.Url ?? "", branch: spec?.Branch ?? "", files: spec?.Files.join(", ") ?? "", profiles: spec?.Profiles.join(", ") ?? "",
  credentials: "", keepsCredentials: true, knownHosts: spec?.KnownHosts ?? "", certificates: spec?.CaCertificates ?? "",
  isInsecure: spec?.Insecure ?? false, prunes: spec?.Prune ?? false, keepsTags: spec?.KeepImageTags ?? false, buildsAll: spec?.BuildAll ?? false,
  registry: "", registryUser: "", registryPassword: "",
});

/** @param {string} url */
export const isSshUrl = (url) => /^\s*(ssh:\/\/|[^/@:]+@[^/:]+:)/.test(url);
/** @param {string} url */
export const isUnencryptedUrl = (url) => /^\s*(http|git):\/\//.test(url);

/** @param {string} url */
const serverOf = (url) => /^(\w+:\/\/[^/]*|[^:]*)/.exec(url.trim())?.[0];

/**
 * Returns the secret with the stored credentials, unless the form names another server, which must not get them.
 * @param {RepositoryValues} values
 * @param {GitSourceSpec} [spec]
 */
export const reusableCredentials = ({ url }, spec) => (spec && serverOf(url) === serverOf(spec.Url) ? spec.Credentials : null);

/** @param {string} stack */
function useAllowedRepositoriesHint(stack) {
  const limits = useLimits(may("administer") ? "" : stack).data;
  if (!limits) return undefined;
  return limits.GitRepositories ? `Allowed for this stack: ${limits.GitRepositories.join(", ")}`
    : "An admin must first allow the repository in the stack's limits, beside your role under Access.";
}

/** @param {{ stack: string, spec?: GitSourceSpec, values: RepositoryValues, update: (changes: Partial<RepositoryValues>) => void }} props */
export function RepositoryFields({ stack, spec, values, update }) {
  /** @type {(key: keyof RepositoryValues, attributes?: object) => unknown} */
  const input = (key, attributes) => html`
    <${TextInput} value=${values[key]} onValue=${(/** @type {string} */ value) => update({ [key]: value })} ...${attributes} />`;
  /** @type {(key: keyof RepositoryValues, attributes?: object) => unknown} */
  const area = (key, attributes) => html`
    <${ValueArea} rows="3" value=${values[key]} onValue=${(/** @type {string} */ value) => update({ [key]: value })} ...${attributes} />`;
  /** @type {(key: keyof RepositoryValues, label: string) => unknown} */
  const checkbox = (key, label) => html`<${Checkbox} checked=${values[key]} onValue=${() => update({ [key]: !values[key] })}>${label}<//>`;
  const password = { type: "password", autocomplete: "new-password" }, registries = Object.keys(spec?.RegistryAuth ?? {});
  const stored = reusableCredentials(values, spec);
  const hasLogin = Boolean(values.registry || values.registryUser || values.registryPassword);
  return html`
    <${Field} label="Repository URL" hint=${useAllowedRepositoriesHint(stack)}>
      ${input("url", { required: true, placeholder: "https://git.example.com/team/shop.git" })}
    <//>
    ${isUnencryptedUrl(values.url) && html`
      <label class="checkbox">
        <input type="checkbox" required checked=${values.isInsecure} onChange=${() => update({ isInsecure: !values.isInsecure })} />
        Allow an unencrypted connection: anybody on the network can choose what is deployed
      </label>`}
    <div class="repository-fields">
      <${Field} label="Branch">${input("branch", { placeholder: "the default branch" })}<//>
      <${Field} label="File">${input("files", { placeholder: "compose.yaml" })}<//>
    </div>
    ${isSshUrl(values.url) ? html`
      <${Field} label="Private key" hint="A deploy key without a passphrase. It is stored as a secret of the stack.">
        ${area("credentials", { required: !stored })}
      <//>
      <${Field} label="Host keys" hint="The server's lines for known_hosts, as its operator publishes them.">${area("knownHosts", { required: true })}<//>` : html`
      <${Field} label="Access token" hint="Only for a private repository: TOKEN or USER:TOKEN. It is stored as a secret of the stack.">
        ${input("credentials", password)}
      <//>`}
    ${stored && !values.credentials && checkbox("keepsCredentials", `Keep using the credentials in ${stored}`)}
    <details class="repository-options">
      <summary>More options</summary>
      <div class="stacked">
        <div class="checkboxes">
          ${checkbox("prunes", "Remove the services that a commit no longer has")}
          ${checkbox("buildsAll", "Build the services that have both build and image")}
          ${checkbox("keepsTags", "Use image tags as written, without asking a registry")}
        </div>
        <${Field} label="Compose profiles" hint="Separate several profiles, or several files, with commas.">${input("profiles")}<//>
        <div class="repository-fields">
          <${Field} label="Private registry" hint=${registries.length > 0 && `Stored: ${registries.join(", ")}`}>
            ${input("registry", { required: hasLogin, placeholder: "registry.example.com", pattern: "[^\\s\\/]+", title: "A host name, without https://" })}
          <//>
          <${Field} label="Registry user">${input("registryUser", { required: hasLogin })}<//>
          <${Field} label="Registry password">${input("registryPassword", { ...password, required: hasLogin })}<//>
        </div>
        <${Field} label="CA certificates" hint="In PEM, if the git server's certificate is from a private CA.">${area("certificates")}<//>
      </div>
    </details>`;
}
