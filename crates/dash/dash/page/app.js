// The frame around all pages: which one is shown, the node's state, colours, the token.

import { pastedToken, token } from "./api.js";
import { h, show } from "./dom.js";
import { local } from "./format.js";
import { area, field, form, open as dialog } from "./forms.js";
import { follow, node, nodeName, start } from "./node.js";
import { badge, head, say } from "./parts.js";
import { roleNotice } from "./standby.js";
import { refreshTimes } from "./time.js";
import { followAge, oldData } from "./watch.js";
import * as consumers from "./pages/consumers.js";
import * as history from "./pages/history.js";
import * as job from "./pages/job.js";
import * as key from "./pages/key.js";
import * as keys from "./pages/keys.js";
import * as letters from "./pages/letters.js";
import * as messages from "./pages/messages.js";
import * as overview from "./pages/overview.js";
import * as partition from "./pages/partition.js";
import * as queue from "./pages/queue.js";
import * as queueKeys from "./pages/queue-keys.js";
import * as queues from "./pages/queues.js";
import * as system from "./pages/system.js";
import * as timers from "./pages/timers.js";
import * as traces from "./pages/traces.js";
import * as usage from "./pages/usage.js";
import * as workload from "./pages/workload.js";

const PAGES = {
  "": overview,
  queues,
  "queue-keys": queueKeys,
  consumers,
  job,
  messages,
  "dead-letters": letters,
  keys,
  timers,
  traces,
  workload,
  usage,
  history,
  system,
};
const THEME = "queen.theme";

const main = document.getElementById("main");
const nav = document.getElementById("nav");
const menu = document.getElementById("menu");
const theme = document.getElementById("theme");
const role = h("div", { id: "role" });
const age = h("div", { id: "age", role: "status" });
const forever = new AbortController().signal;

/** Ends what the page that is shown has begun. */
let life;

/** The page that the address names, with the names and the filters behind it. */
function place() {
  const [path, ...rest] = location.hash.replace(/^#\/?/, "").split("?");
  const [name, ...names] = path.split("/").map(decoded);
  const filters = Object.fromEntries(new URLSearchParams(rest.join("?")));
  if (name === "partitions" && names[0] && names[1]) return { name: "queues", names, filters, page: partition };
  // A key is empty if its partitions start with the separator.
  if (name === "key" && names[0] && names.length > 1) return { name: "queue-keys", names, filters, page: key };
  const page = name === "queues" && names.length > 0 ? queue : Object.hasOwn(PAGES, name) ? PAGES[name] : undefined;
  return { name, names, filters, page };
}

function decoded(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function turn() {
  const { name, names, filters, page } = place();
  const isFirst = !life;
  life?.abort();
  life = new AbortController();
  main.replaceChildren(age, role);
  for (const open of document.querySelectorAll("dialog")) open.close();
  for (const link of nav.querySelectorAll("a")) {
    const isHere = link.getAttribute("href") === `#/${name}`;
    if (isHere) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  fold(false);
  document.title = page ? `${page.title(names)} · Queen` : "Queen";
  if (page) page.open(main, names, life.signal, filters);
  else main.append(head("Page not found"));
  if (isFirst) return;
  window.scrollTo(0, 0);
  main.querySelector("h1").focus({ preventScroll: true });
}

function fold(isOpen) {
  menu.setAttribute("aria-expanded", String(isOpen));
  nav.classList.toggle("open", isOpen);
}

function paint(colours) {
  if (colours) document.documentElement.dataset.theme = colours;
  else delete document.documentElement.dataset.theme;
}

function askToken() {
  dialog("Access token", (close) =>
    form({
      fields: [
        h(
          "p",
          null,
          "Required if authentication is enabled. The token is stored until you close this tab, and is sent only to this node.",
        ),
        field("Token", area("token", token.get(), { rows: "5" }), "Leave empty to remove the token."),
      ],
      action: "Save",
      cancel: close,
      send: (values) => {
        token.set(pastedToken(values.token));
        close();
        document.getElementById("notices").replaceChildren();
        warned.clear();
        life.abort();
        start();
        turn();
      },
    }),
  );
}

/** Says above every page that its data is not current, and why. */
function showAge() {
  const old = oldData();
  const isDown = Boolean(node.failures.health);
  main.classList.toggle("old", isDown || Boolean(old?.isTokenRefused));
  if (!isDown && !old) return show(age);
  const cause = isDown
    ? "The node does not respond."
    : old.isTokenRefused
      ? "The node no longer accepts the token. Select “Token” in the menu and enter a new one."
      : "Part of this page could not be refreshed.";
  const time = old && local(old.loadedAt, { seconds: true });
  return show(age, h("p", { class: "alarm" }, h("b", null, cause), time && ` The data is old: it was loaded at ${time}.`));
}

function state() {
  const { health, failures } = node;
  const name = nodeName();
  if (!health) return failures.health ? badge("unreachable", "bad") : badge("connecting");
  const word = health.status === "healthy" ? health.raft.role : "unavailable";
  return [badge(word, health.status === "healthy" ? "good" : "bad"), name && h("span", { class: "name" }, name)];
}

theme.value = localStorage.getItem(THEME) ?? "";
paint(theme.value);
theme.onchange = () => {
  localStorage.setItem(THEME, theme.value);
  paint(theme.value);
};
menu.onclick = () => fold(menu.getAttribute("aria-expanded") !== "true");
document.getElementById("token").onclick = askToken;
document.getElementById("skip").onclick = () => main.focus();
// Pages poll, so the warning of a read is shown once.
const warned = new Set();
document.addEventListener("queen-warning", ({ detail: { warning, method } }) => {
  if (method !== "GET" || !warned.has(warning)) say(`Warning: ${warning}`, "bad");
  warned.add(warning);
});
window.addEventListener("hashchange", turn);
start();
refreshTimes();
followAge(showAge);
follow(forever, showAge);
follow(forever, () => show(document.getElementById("node"), state()));
follow(forever, () => show(role, roleNotice(node.health?.raft?.link)));
turn();
