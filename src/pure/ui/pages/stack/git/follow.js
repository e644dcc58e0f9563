// Makes a stack follow a repository, or changes the one that it follows.

import { Facts } from "../../../components/layout.js";
import { apiPath, change, get } from "../../../lib/api.js";
import { command } from "../../../lib/format.js";
import { html } from "../../../lib/html.js";
import { href, navigate } from "../../../lib/router.js";
import { RepositoryFields, isSshUrl, isUnencryptedUrl, repositoryValues, reusableCredentials } from "./repository-form.js";

/** @import { Action } from "../../../components/action.js" */
/** @import { ApiGitSource, GitSourceSpec } from "../../../api-types.js" */
/** @import { RepositoryValues } from "./repository-form.js" */

/** New credentials take the name that is not in use: deployers may not change the one in use, and it must outlast a refusal. */
const SECRET_NAMES = ["git-credentials", "git-credentials-2"];

/** @param {string} text */
const toBase64 = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
/** @param {string} text */
const listOf = (text) => text.split(",").map((entry) => entry.trim()).filter(Boolean);
/** @type {(stack: string, old?: GitSourceSpec) => string} */
const freeSecretName = (stack, old) => SECRET_NAMES.find((name) => `${stack}_${name}` !== old?.Credentials) ?? "";

/**
 * Returns the spec of a form. It keeps the settings that have no field; the manager puts their hidden values back.
 * @param {string} stack
 * @param {RepositoryValues} values
 * @param {GitSourceSpec} [old]
 */
function specOf(stack, values, old) {
  const { url, registry } = values;
  const login = JSON.stringify({ username: values.registryUser, password: values.registryPassword, serveraddress: registry });
  return {
    ...old,
    Url: url.trim(), Branch: values.branch.trim() || null, Files: listOf(values.files), Profiles: listOf(values.profiles),
    Prune: values.prunes, KeepImageTags: values.keepsTags, BuildAll: values.buildsAll, Insecure: values.isInsecure && isUnencryptedUrl(url),
    Credentials: values.credentials ? `${stack}_${freeSecretName(stack, old)}` : (values.keepsCredentials && reusableCredentials(values, old)) || null,
    KnownHosts: isSshUrl(url) ? values.knownHosts : null,
    CaCertificates: values.certificates.trim() ? values.certificates : null,
    RegistryAuth: { ...old?.RegistryAuth, ...registry && { [registry]: toBase64(login).replaceAll("+", "-").replaceAll("/", "_") } },
  };
}

/** @type {(stack: string, values: RepositoryValues, old?: GitSourceSpec) => string} */
function followCommand(stack, values, old) {
  const spec = specOf(stack, values, old);
  /** @type {(flag: string, ...entries: (string | null)[]) => string[]} */
  const each = (flag, ...entries) => entries.flatMap((entry) => (entry ? [flag, entry] : []));
  const line = command(
    "stack", "follow", ...each("--branch", spec.Branch), ...each("-c", ...spec.Files), ...each("--profile", ...spec.Profiles),
    ...each("--env", ...Object.keys(spec.Variables ?? {})), ...each("--credentials", spec.Credentials),
    ...each("--known-hosts", spec.KnownHosts && "hosts.txt"), ...each("--ca-file", spec.CaCertificates && "ca.pem"),
    ...each("--registry-auth", ...Object.keys(spec.RegistryAuth)), old && `--interval=${old.Interval / 1e9}s`,
    spec.Prune && "--prune", spec.BuildAll && "--build", spec.KeepImageTags && "--no-resolve-image", spec.Insecure && "--insecure",
    stack, spec.Url || "URL");
  return values.credentials ? `${command("secret", "set", "--stack", stack, freeSecretName(stack, old), "credentials.txt")} &&\n${line}` : line;
}

/** @type {(stack: string, values: RepositoryValues, old?: GitSourceSpec) => Promise<string>} */
async function follow(stack, values, old) {
  const spec = specOf(stack, values, old);
  // A secret that cannot be removed does no harm, and is listed with the stack's secrets.
  const removeSecret = (/** @type {string} */ name) => change("DELETE", apiPath`/x/v1/secrets/${name}`).catch(() => {});
  const secret = values.credentials
    && await change("POST", apiPath`/x/v1/secrets/${freeSecretName(stack, old)}/value`, { Stack: stack, Data: toBase64(`${values.credentials.trim()}\n`) });
  try {
    await change("POST", apiPath`/x/v1/git-sources/${stack}`, spec);
  } catch (error) {
    if (secret?.Created) await removeSecret(secret.Name);
    throw error;
  }
  const replaced = SECRET_NAMES.map((name) => `${stack}_${name}`).find((name) => name === old?.Credentials && name !== spec.Credentials);
  if (replaced) await removeSecret(replaced);
  navigate(href(["stacks", stack]));
  return `The stack ${stack} follows the repository.`;
}

const EFFECT = "The branch's commit is deployed now, and each new one from then on. A commit that fails is rolled back.";

/**
 * @param {string} stack
 * @param {ApiGitSource} [source] The repository that the stack follows now.
 * @returns {Action<RepositoryValues>}
 */
export const followAction = (stack, source) => ({
  title: source ? `Change the repository of ${stack}` : `Deploy ${stack} from a repository`,
  confirmLabel: "Deploy",
  isWide: true,
  values: repositoryValues(source?.Spec),
  form: (values, update) => html`
    <${RepositoryFields} stack=${stack} spec=${source?.Spec} values=${values} update=${update} />
    <p class="muted">
      ${EFFECT} ${source?.Status.Paused && "This ends the pause."}
      ${!source && "The repository's file replaces the stack's. Stored variables, secrets and volumes stay."}
    </p>`,
  command: (values) => followCommand(stack, values, source?.Spec),
  run: (values) => follow(stack, values, source?.Spec),
});

/**
 * Confirms the form of a new stack.
 * @param {string} stack
 * @param {RepositoryValues} values
 * @returns {Action<{}>}
 */
export const createFromRepositoryAction = (stack, values) => ({
  title: `Deploy ${stack}`,
  confirmLabel: "Deploy",
  plan: async () => {
    /** @type {{ Sources: ApiGitSource[] }} */
    const { Sources: sources } = await get("/x/v1/git-sources");
    if (sources.some((source) => source.Stack === stack)) {
      throw new Error(`The stack ${stack} already follows a repository. Choose another name, or change the repository in the stack's settings.`);
    }
    return html`
      <${Facts} items=${[["Repository", values.url], ["Branch", values.branch || "the default branch"], ["File", values.files]]} />
      <p>${EFFECT}</p>`;
  },
  command: () => followCommand(stack, values),
  run: () => follow(stack, values),
});
