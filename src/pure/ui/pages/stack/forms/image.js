// The form that gives a service another image in the stack's file.

import { Checkbox, Field, TextInput } from "../../../components/form.js";
import { html } from "../../../lib/html.js";
import { binder, fileFormAction, serviceNamed } from "./file-form.js";

/**
 * @param {string} stack
 * @param {string} name The service's name in the cluster.
 * @param {string} [image] The image that the user has entered already.
 */
export const imageAction = (stack, name, image) => fileFormAction({
  stack,
  title: `Change the image of ${name}`,
  addsImage: true,
  initial: (settings) => {
    const service = serviceNamed(settings, stack, name);
    if (!service.Image) throw new Error(`The image of ${name} is built from its source. Deploy the new source instead.`);
    const others = settings.Services.filter((it) => it !== service && it.Image === service.Image).map((it) => it.Name);
    return { service, others, image: image ?? service.Image, everywhere: true };
  },
  fields: (values, update) => html`
    <${Field} label="Image" hint=${values.service.Image.includes("$") && "To keep the variable in the file, set it on the tab Variables instead."}>
      <${TextInput} required class="mono" ...${binder(values, update)("image")} />
    <//>
    ${values.others.length > 0 && html`
      <${Checkbox} checked=${values.everywhere} onValue=${() => update({ everywhere: !values.everywhere })}>
        Also change the services with the same one: ${values.others.join(", ")}
      <//>`}`,
  edit: (values) => ({ Kind: "image", Service: values.service.Name, Image: values.image, Everywhere: values.everywhere }),
});
