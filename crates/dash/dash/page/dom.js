// Elements, made of values and never of markup: whatever a name or a payload holds stays text.

const SVG = "http://www.w3.org/2000/svg";

/** An HTML element. Properties that begin with `on` are handlers, `vars` are custom properties of its style. */
export const h = (name, props, ...children) => make(document.createElement(name), props, children);

/** The same in a drawing. */
export const s = (name, props, ...children) => make(document.createElementNS(SVG, name), props, children);

function make(element, props, children) {
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element[name] = value;
    else if (name === "vars") {
      for (const [key, part] of Object.entries(value)) element.style.setProperty(`--${key}`, part);
    } else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...present(children));
  return element;
}

const present = (children) =>
  children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);

/**
 * Makes `root` hold these children. Elements that stay the same ones are kept, so focus, selection and scroll positions
 * survive; `data-key` says which row is which. An element with `data-kept` leaves the one with its key as it is.
 */
export function show(root, ...children) {
  const wanted = document.createDocumentFragment();
  wanted.append(...present(children));
  merge(root, wanted);
}

function merge(root, wanted) {
  const keyed = new Map();
  for (const child of root.children) {
    if (child.dataset.key !== undefined) keyed.set(child.dataset.key, child);
  }
  let at = root.firstChild;
  for (const next of [...wanted.childNodes]) {
    const key = next.dataset?.key;
    const old = key === undefined ? at : keyed.get(key);
    if (!old || !isSame(old, next)) {
      root.insertBefore(next, at);
      continue;
    }
    if (old === at) at = at.nextSibling;
    else root.insertBefore(old, at);
    update(old, next);
  }
  while (at) {
    const after = at.nextSibling;
    at.remove();
    at = after;
  }
}

const isSame = (old, next) => old.nodeName === next.nodeName && old.dataset?.key === next.dataset?.key;

const HANDLERS = ["onclick", "onchange", "oninput", "onsubmit"];

function update(old, next) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  if (next.hasAttribute("data-kept")) return;
  for (const { name } of [...old.attributes]) {
    // Whoever opened it does not want it shut by news.
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (name === "style") old.style.cssText = next.style.cssText;
    else if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) old[name] = next[name];
  merge(old, next);
}
