// The forms that add, change and remove the domains of a service.

import { Checkbox, Field, Select, TextInput } from "../../../components/form.js";
import { html } from "../../../lib/html.js";
import { binder, fileFormAction, serviceNamed } from "./file-form.js";

/** @import { StackFormEdit, StackFormResponse, StackFormService } from "../../../api-types.js" */

/** @typedef {ReturnType<typeof optionsOf> & { domains: string }} Values */

/** @param {StackFormService} service */
const optionsOf = (service) =>
  ({ service, port: service.Port, redirect: service.Redirect, hasPassword: service.Users.length > 0, user: service.Users[0] ?? "", password: "" });

/** @param {Values} values */
const mayKeepPassword = ({ service, user }) => user === service.Users[0];

/** @param {{ values: Values, update: (changes: Partial<Values>) => void }} props */
function Options({ values, update }) {
  const bind = binder(values, update), { Users: users } = values.service;
  return html`
    <${Field} label="Container port" hint="By default the port that the service publishes or its image exposes, or else 80.">
      <${TextInput} inputmode="numeric" ...${bind("port")} />
    <//>
    <${Field} label="Redirect from" hint="Optional. These names lead to the service's first domain.">
      <${TextInput} placeholder="www.example.com" ...${bind("redirect")} />
    <//>
    <${Checkbox} checked=${values.hasPassword} onValue=${() => update({ hasPassword: !values.hasPassword })}>Require a password<//>
    ${values.hasPassword && html`
      <div class="field-pair">
        <${Field} label="User"><${TextInput} required ...${bind("user")} /><//>
        <${Field} label="Password" hint=${users.length > 1 ? `A new one replaces all users: ${users.join(", ")}.` : "The file gets only its hash."}>
          <${TextInput} type="password" autocomplete="new-password" required=${!mayKeepPassword(values)}
            placeholder=${mayKeepPassword(values) ? "Unchanged" : ""} ...${bind("password")} />
        <//>
      </div>`}`;
}

/** @type {(values: Values, domains: string) => StackFormEdit} */
const editOf = ({ service, port, redirect, hasPassword, user, password }, domains) => ({
  Kind: "domains", Service: service.Name, Domains: domains, Port: port, Redirect: redirect,
  Password: !hasPassword ? { Kind: "remove" } : password === "" ? { Kind: "keep" } : { Kind: "set", User: user, Password: password },
});

/** @type {(settings: StackFormResponse, stack: string, name: string) => StackFormService} */
function routedService(settings, stack, name) {
  const service = serviceNamed(settings, stack, name);
  if (service.Domains) return service;
  throw new Error(`The file has no label \`swarm.route\` for ${name}. Its domains come from Traefik labels, or were added outside the file.`);
}

/** @param {string} stack */
export const addDomainAction = (stack) => fileFormAction({
  stack,
  title: `Add a domain to ${stack}`,
  initial: ({ Services: services }) => {
    const service = services.find((it) => it.Domains) ?? services.find((it) => !it.IsDatabase) ?? services[0];
    if (!service) throw new Error("A domain needs a service. Deploy one first.");
    return { ...optionsOf(service), domains: "" };
  },
  fields: (values, update, settings) => html`
    <${Field} label="Domain" hint="Point its DNS record at a node. It gets HTTPS, unless it begins with http://.">
      <${TextInput} required placeholder="shop.example.com" ...${binder(values, update)("domains")} />
    <//>
    <${Field} label="Service" hint=${values.service.Domains && `The settings below also apply to ${values.service.Domains}.`}>
      <${Select} value=${values.service.Name} options=${settings.Services.map((it) => [it.Name, it.Name])}
        onValue=${(/** @type {string} */ name) => update(optionsOf(serviceNamed(settings, stack, `${stack}_${name}`)))} />
    <//>
    <${Options} values=${values} update=${update} />`,
  edit: (values) => editOf(values, `${values.service.Domains} ${values.domains.trim()}`),
});

/**
 * @param {string} stack
 * @param {string} name The service's name in the cluster.
 */
export const editDomainsAction = (stack, name) => fileFormAction({
  stack,
  title: `Edit the domains of ${name}`,
  initial: (settings) => {
    const service = routedService(settings, stack, name);
    return { ...optionsOf(service), domains: service.Domains };
  },
  fields: (values, update) => html`
    <${Field} label="Domains" hint="Separate several by spaces."><${TextInput} required ...${binder(values, update)("domains")} /><//>
    <${Options} values=${values} update=${update} />`,
  edit: (values) => editOf(values, values.domains),
});

/**
 * @param {string} stack
 * @param {string} name The service's name in the cluster.
 */
export const removeDomainsAction = (stack, name) => fileFormAction({
  stack,
  title: `Remove the domains of ${name}`,
  initial: (settings) => routedService(settings, stack, name),
  fields: (service) => html`
    <p>The service keeps running, but no longer responds at <code>${service.Domains}</code>. Its redirects and its password are removed too.</p>
    <p class="muted">To remove one of several domains, use Edit.</p>`,
  edit: (service) => ({ Kind: "remove-domains", Service: service.Name }),
});
