// The form that adds a database to a stack.

import { Checkbox, Field, Select, TextInput } from "../../../components/form.js";
import { html } from "../../../lib/html.js";
import { binder, fileFormAction } from "./file-form.js";

/** @import { DatabaseEngine, StackFormResponse } from "../../../api-types.js" */

/** @type {Record<DatabaseEngine, { label: string, name: string, hint: string }>} */
const ENGINES = {
  postgres: { label: "PostgreSQL", name: "db", hint: "With a volume, a health check and a generated password." },
  redis: { label: "Redis", name: "redis", hint: "With a volume and a health check. It has no password." },
};

/** @type {(engine: DatabaseEngine, settings: StackFormResponse) => string} */
function freeName(engine, settings) {
  const taken = new Set(settings.Services.map((it) => it.Name));
  let name = ENGINES[engine].name;
  for (let number = 2; taken.has(name); number++) name = `${ENGINES[engine].name}${number}`;
  return name;
}

/** @param {StackFormResponse} settings */
const applications = (settings) => settings.Services.filter((it) => !it.IsDatabase);

/** @param {string} stack */
export const addDatabaseAction = (stack) => fileFormAction({
  stack,
  title: `Add a database to ${stack}`,
  addsImage: true,
  initial: (settings) => {
    const client = applications(settings).find((it) => it.Domains) ?? applications(settings)[0];
    return { engine: /** @type {DatabaseEngine} */ ("postgres"), name: freeName("postgres", settings), clients: client ? [client.Name] : [] };
  },
  fields: (values, update, settings) => {
    const { engine, name, clients } = values;
    /** @param {DatabaseEngine} next */
    const choose = (next) => update({ engine: next, name: name === freeName(engine, settings) ? freeName(next, settings) : name });
    return html`
      <${Field} label="Database" hint=${ENGINES[engine].hint}>
        <${Select} value=${engine} onValue=${choose} options=${Object.entries(ENGINES).map(([key, { label }]) => [key, label])} />
      <//>
      <${Field} label="Name" hint="Services reach it by this name."><${TextInput} required ...${binder(values, update)("name")} /><//>
      <div class="field" role="group" aria-label="Used by">
        <span>Used by</span>
        <div class="row">
          ${settings.Services.map(({ Name: service }) => html`
            <${Checkbox} key=${service} checked=${clients.includes(service)}
              onValue=${(/** @type {boolean} */ isOn) => update({ clients: isOn ? [...clients, service] : clients.filter((it) => it !== service) })}>${service}<//>`)}
        </div>
        <small class="muted">They restart with its address in their variables. No other service can connect.</small>
      </div>`;
  },
  edit: ({ engine, name, clients }) => ({ Kind: "database", Engine: engine, Name: name.trim(), Clients: clients }),
});
