// Elements and formats. Everything from the server enters the document through `h`, as text and
// never as markup, and in a way that cannot reorder the text around it.

const RTL = "\\u0590-\\u08ff\\ufb1d-\\ufdff\\ufe70-\\ufefc";
const RTL_RUN = new RegExp(`([${RTL}](?:[${RTL}\\s\\u200c\\u200d]*[${RTL}])?)`);
const DIRECTION_CONTROLS = /[\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

// Right-to-left words keep their own direction, but the numbers and brackets after them stay in
// place. Invisible characters that change the direction are spelled out.
function isolated(text) {
  const visible = text.replace(DIRECTION_CONTROLS, (control) => `\\u${control.charCodeAt(0).toString(16)}`);
  return visible.split(RTL_RUN)
    .map((part, at) => (at % 2 ? Object.assign(document.createElement("bdi"), { textContent: part }) : part))
    .filter(Boolean);
}

export function h(tag, properties, ...children) {
  const [name, ...classes] = tag.split(".");
  const element = Object.assign(document.createElement(name), properties);
  element.classList.add(...classes);
  const present = children.flat(2).filter((child) => child || child === 0);
  element.append(...present.flatMap((child) => (typeof child === "string" ? isolated(child) : child)));
  return element;
}

const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]| (?= )/gu;

// A key or a label. It is quoted if it could otherwise be taken for another one, or for none.
export function named(key) {
  const escape = (character) => {
    const hex = character.codePointAt(0).toString(16);
    return hex.length > 4 ? `\\u{${hex}}` : `\\u${hex.padStart(4, "0")}`;
  };
  const isPlain = !/^$|^[ "]| $/.test(key) && key.search(INVISIBLE) < 0;
  return isPlain ? key : JSON.stringify(key).replace(INVISIBLE, escape);
}

export const empty = (text) => h("p.empty", {}, text);
export const link = (text, onclick) => h("button.link", { onclick }, text);
export const count = (number) => Math.round(number).toLocaleString("en-US");
export const badge = (status) => h(`span.fixed.status.${status}`, {}, status);

export function table(tag, headings, rows) {
  const row = (cells, cell) => h("tr", {}, cells.map((content) => h(cell, {}, content)));
  return h(tag, {}, headings && row(headings, "th"), rows.map((cells) => row(cells, "td")));
}

export function time(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return local.toISOString().replace("T", " ").slice(0, -1);
}

export function duration(ns) {
  if (!ns) return "–";
  const [unit, size] = Object.entries({ s: 1e9, ms: 1e6, µs: 1e3, ns: 0 }).find(([, factor]) => ns >= factor);
  return `${Number((ns / (size || 1)).toPrecision(3))} ${unit}`;
}

function svg(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [attribute, value] of Object.entries(attributes)) element.setAttribute(attribute, value);
  element.append(...children);
  return element;
}

// The smallest round number that a chart's peak fits under. Half of it is a whole number too.
function roundedUp(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(1, peak)));
  return [2, 4, 6, 10].map((step) => step * magnitude).find((top) => top >= peak);
}

// One value of each sample, over `spanS` seconds. A sample without the value leaves a gap.
// The vertical axis runs from zero to `fullScale`, or else to just above the peak.
export function chart(title, samples, name, format, spanS, fullScale) {
  const known = samples.filter((sample) => sample[name] !== null);
  const peak = Math.max(0, ...known.map((sample) => sample[name]));
  const top = fullScale ?? roundedUp(peak);
  const path = samples.map((sample, at) => {
    if (sample[name] === null) return "";
    const point = `${(spanS - sample.age_s).toFixed(1)} ${(97 - 94 * Math.min(1, sample[name] / top)).toFixed(1)}`;
    return at > 0 && samples[at - 1][name] !== null ? `L${point}` : `M${point}h0`;
  });
  const scale = known.length ? [format(top), format(top / 2), "0"] : [];
  const latest = samples.at(-1)?.[name] ?? null;
  const attributes = { viewBox: `0 0 ${spanS} 100`, preserveAspectRatio: "none", role: "img", "aria-label": title };
  return h("figure.chart", {},
    h("figcaption", {}, h("h3", {}, title), h("b", {}, latest === null ? "–" : format(latest))),
    h("div.scale.dim", {}, scale.map((label) => h("span", {}, label))),
    svg("svg", attributes, svg("line", { x1: 0, x2: spanS, y1: 50, y2: 50 }), svg("path", { d: path.join("") })),
    h("div.axis.dim", {},
      h("span", {}, `${spanS / 60} min ago`),
      peak > 0 && h("span", {}, `peak ${format(peak)}`),
      h("span", {}, "now")));
}
