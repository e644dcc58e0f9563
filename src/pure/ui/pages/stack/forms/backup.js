// The form that adds, changes and ends the backup schedule of a volume.

import { Field, Select, TextInput } from "../../../components/form.js";
import { Notice } from "../../../components/layout.js";
import { html, useEffect, useId } from "../../../lib/html.js";
import { may } from "../../../lib/session.js";
import { LimitsButton, useLimits } from "../limits.js";
import { binder, fileFormAction } from "./file-form.js";

/** @import { StackFormVolume } from "../../../api-types.js" */

/** @typedef {ReturnType<typeof valuesOf>} Values */

const DAILY = "0 3 * * *", WEEKLY = "0 3 * * 0", CUSTOM = "custom", NEVER = "never";
const SCHEDULES = [["0 * * * *", "Every hour"], ["0 */6 * * *", "Every 6 hours"], [DAILY, "Every day at 03:00"], [WEEKLY, "Every Sunday at 03:00"]];
const CONTENTS = [["", "The volume's files"], ["postgres", "PostgreSQL dump"], ["mysql", "MySQL or MariaDB dump"], ["redis", "Redis or Valkey dump"]];

/**
 * The retention for a choice of schedule. With `daily` alone, each backup would delete the earlier ones of its day.
 * @param {string} choice
 */
const defaultKeep = (choice) => `${[DAILY, WEEKLY].includes(choice) ? "" : "last=24,"}daily=7,weekly=4`;

/** @param {StackFormVolume} volume */
function valuesOf(volume) {
  /** @type {Record<string, string>} */
  const labels = Object.keys(volume.Backup).length > 0 ? volume.Backup : { keep: defaultKeep(DAILY), dump: volume.Preset ?? "" };
  const { schedule = DAILY, timezone = "", to = "", keep = "", dump = "", credentials = "" } = labels;
  return { volume, choice: SCHEDULES.some(([cron]) => cron === schedule) ? schedule : CUSTOM, schedule, timezone, to, keep, dump, credentials };
}

/** @param {{ stack: string, isFollowed: boolean, values: Values, update: (changes: Partial<Values>) => void }} props */
function Location({ stack, isFollowed, values, update }) {
  const bind = binder(values, update), listId = useId(), limits = useLimits(stack).data, allowed = limits?.BackupLocations ?? [];
  useEffect(() => { if (values.to === "" && allowed[0]) update({ to: allowed[0] }); }, [allowed[0], values.volume]);
  const isLimited = isFollowed || !may("administer"), to = values.to.trim();
  const wanted = { BackupLocations: to ? [to] : [], BackupLabels: values.credentials ? [`swarm.backup.credentials=${values.credentials}`] : [] };
  return html`
    <${Field} label="Location" hint="A directory that exists on the nodes, best mounted from another machine, or s3://BUCKET/PREFIX.">
      <${TextInput} required list=${listId} placeholder="/mnt/backup" ...${bind("to")} />
    <//>
    <datalist id=${listId}>${allowed.map((location) => html`<option value=${location} />`)}</datalist>
    ${limits && isLimited && !allowed.includes(to) && to !== values.volume.Backup.to && html`
      <${Notice} actions=${may("administer") && html`<${LimitsButton} stack=${stack} wanted=${wanted}>Allow…<//>`}>
        ${allowed.length > 0 ? `This stack may back up to ${allowed.join(", ")}.` : "This stack has no backup location yet."}
        ${" An admin adds locations on its tab Settings."}
      <//>`}
    ${(to.startsWith("s3:") || values.credentials || values.volume.Backup.credentials) && html`
      <${Field} label="Secret with the S3 keys" hint="Its full name. It has the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=….">
        <${TextInput} ...${bind("credentials")} />
      <//>`}`;
}

/**
 * Whether a volume of the file is, or with a template such as `{{.Task.Slot}}` includes, the one with this name.
 * @param {StackFormVolume} volume
 * @param {string} name
 */
const includes = (volume, name) => new RegExp(`^${volume.FullName.split(/\{\{.*?\}\}/).map((part) => part.replace(/\W/g, "\\$&")).join(".+")}$`).test(name);

/**
 * @param {string} stack
 * @param {string} name The volume's name in the cluster.
 */
export const backupScheduleAction = (stack, name) => fileFormAction({
  stack,
  title: `Backup schedule of ${name}`,
  initial: ({ Volumes: volumes }) => {
    const volume = volumes.find((it) => it.FullName === name) ?? volumes.find((it) => includes(it, name));
    if (!volume) throw new Error(`The stack's file does not mount ${name} as a named volume. Declare it there under \`volumes\` first.`);
    return valuesOf(volume);
  },
  fields: (values, update, settings) => {
    const bind = binder(values, update), { schedule, dump = "" } = values.volume.Backup;
    const schedules = [...SCHEDULES, [CUSTOM, "Custom"], ...(schedule ? [[NEVER, "Never"]] : [])];
    /** @param {string} choice */
    const choose = (choice) => update({ choice, keep: values.keep === defaultKeep(values.choice) ? defaultKeep(choice) : values.keep });
    const contents = CONTENTS.some(([value]) => value === dump) ? CONTENTS : [...CONTENTS, [dump, `As in the file: ${dump}`]];
    return html`
      <div class="field-pair">
        <${Field} label="How often"><${Select} options=${schedules} value=${values.choice} onValue=${choose} /><//>
        ${values.choice !== NEVER && html`<${Field} label="Time zone"><${TextInput} placeholder="UTC" ...${bind("timezone")} /><//>`}
      </div>
      ${values.choice === CUSTOM && html`
        <${Field} label="Cron expression" hint="Minute, hour, day, month, weekday."><${TextInput} required class="mono" ...${bind("schedule")} /><//>`}
      ${values.choice === NEVER ? html`<p>Scheduled backups end. The present ones stay, and you can still restore them.</p>` : html`
        <${Field} label="Content"><${Select} options=${contents} ...${bind("dump")} /><//>
        <${Location} stack=${stack} isFollowed=${settings.IsFollowed} values=${values} update=${update} />
        <${Field} label="Keep" hint="Counts for last, hourly, daily, weekly, monthly and yearly. Other backups are deleted.">
          <${TextInput} placeholder="All backups" ...${bind("keep")} />
        <//>`}`;
  },
  edit: ({ volume, choice, schedule, timezone, to, keep, dump, credentials }) => ({
    Kind: "backup",
    Volume: volume.Name,
    // Restores need the other labels, and a deployer's file without any would keep the schedule.
    Settings: Object.entries(choice === NEVER ? { schedule: "" } : {
      schedule: choice === CUSTOM ? schedule : choice, timezone, to, keep, dump, credentials, ...(dump !== (volume.Backup.dump ?? "") && { load: "" }),
    }),
  }),
});
