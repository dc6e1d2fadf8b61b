// The editor of a consumer group's filter.

import { call, segment } from "./api.js";
import { area, confirm, field } from "./forms.js";
import { say } from "./parts.js";

const EXAMPLE = "data.kind in ('order', 'refund') and headers.region = 'eu'";

/**
 * Opens the editor for a row of `consumer-groups`.
 * @param {{ name: string, queueName: string, whereText: string }} row
 * @param {() => void} changed
 */
export function editFilter({ name, queueName, whereText }, changed) {
  const editor = area("where", whereText, { required: true });
  confirm({
    title: `Filter of ${name} on ${queueName}`,
    about: "It applies to the messages that are pushed from now on. Consumers that still send the old filter are refused.",
    action: "Save",
    kind: "main",
    fields: /** @type {never[]} */ ([field("Conditions", editor, `For example: ${EXAMPLE}`)]),
    send: async (/** @type {{ where: string }} */ { where }) => {
      const options = { body: { queue: queueName, where }, exact: false };
      await call("POST", `api/v1/consumer-groups/${segment(name)}/subscription`, options);
      say(`Saved the filter of ${name}.`);
      changed();
    },
  });
}
