// The console's page. The view is a function of `state`, which is kept in the URL, so Back and links
// work.

import { badge, count, empty, h, link, named, table, time } from "./dom.js";
import { liveCards } from "./live.js";

const $ = (selector) => document.querySelector(selector);
const tabButtons = $("nav").children;
const filterInputs = [...document.querySelectorAll("input"), $("select")].filter(({ name }) => name);
const POLL_MS = 1000;
const PRESS_POLL_MS = 50;
const PROGRESS_AFTER_MS = 300;
const TABS = ["actors", "commands", "sql", "live"];

// at: a step, or null to follow the end of the log. step: the command that is shown in detail.
// field: the label, below `path`, whose last change that command is.
// type, order, descending: the grid of actors. The type is "" for all, or null for `defaultType`.
// An order is a field's name, or "" for the key.
// job: the id of the job whose row is open. replica: the one in the Live tab, or null for the default.
// inputs: the values of the filters, by name. statement: the one that was last run.
const INITIAL = { tab: "actors", at: null, actor: null, key: null, path: [], field: null, step: null,
  type: null, order: "", descending: false, job: null, replica: null, inputs: {}, statement: null };
let state = { ...INITIAL };
let overview = { steps: 0, types: [] };
let defaultType = null; // It is set once the log is indexed, so that new commands do not switch the grid.
const ARRIVALS = {
  idempotency_key: "with an idempotency key", on_leave: "on leaving", import: "imported", post: "posted",
  timer: "timer", schedule: "schedule", effect: "effect result", returned_post: "returned post", job: "job",
  operator: "by an operator",
};
const now = () => Math.min(state.at ?? Infinity, overview.steps);
const isIndexing = () => !overview.error && (overview.indexed_entry ?? -1) !== overview.last_entry;
const WAITING = "Waiting for the index, which has not reached the end of the log yet.";
const isWaiting = () => state.at === null && isIndexing();

class ApiError extends Error {}

// Any other error is a bug of this page, so it is also reported as uncaught.
function messageOf(error) {
  if (!(error instanceof ApiError)) reportError(error);
  return error.message;
}

async function api(route, parameters = {}) {
  const response = await fetch(`api/${route}`, { method: "POST", body: JSON.stringify(parameters) })
    .catch(() => Promise.reject(new ApiError("The console is not running: start `leftfold console` again.")));
  const answer = await response.json();
  if (!response.ok) throw new ApiError(answer.error);
  return answer;
}

// Says that there is nothing to show, unless the index may not know. It may also have begun anew since
// the last poll.
async function nothing(text, waits) {
  const { generation } = overview;
  return empty(waits || (await api("overview")).generation !== generation ? WAITING : text);
}

// Returns the result of `work`. If that takes long, `notice` stands in the pane until it is drawn again.
async function withNotice(selector, notice, isWanted, work) {
  const showing = setTimeout(() => isWanted() && $(selector).replaceChildren(notice), PROGRESS_AFTER_MS);
  try {
    return await work();
  } finally {
    clearTimeout(showing);
  }
}

const waitingFor = (text) =>
  h("p.empty", { role: "status" }, `${text}… `, h("progress", { ariaLabel: text }));

// Draws `make(inputs)` into an element when the inputs have changed. One request is in flight at a
// time, so dragging the slider skips positions instead of queueing them. Keyboard focus is kept.
function pane(selector, make) {
  const element = $(selector);
  let wanted, drawn, isBusy = false;
  return async (inputs) => {
    wanted = JSON.stringify([overview.generation, inputs]);
    if (isBusy) return;
    isBusy = true;
    while (drawn !== wanted) {
      drawn = wanted;
      if (element.matches("section")) element.ariaBusy = selector !== "#live";
      const current = drawn;
      const content = await make(JSON.parse(drawn)[1], () => current === wanted)
        .catch((error) => h("p.empty.status", {}, messageOf(error)));
      // Replacing a button between its press and its release would lose the click.
      while (element.querySelector("button:active")) await new Promise((resume) => setTimeout(resume, PRESS_POLL_MS));
      const buttons = () => [...element.querySelectorAll("button")];
      const focused = buttons().indexOf(document.activeElement);
      element.replaceChildren(...[content].flat(2).filter(Boolean));
      if (focused >= 0) (buttons()[focused] ?? buttons()[0])?.focus({ preventScroll: true });
    }
    element.ariaBusy = isBusy = false;
  };
}

// How many pages of each list are open. A list is the same at every position, so new commands do not
// fold it. Panes with a list have `expansions` among their inputs.
const openPages = new Map();
let expansions = 0;

// The open pages of a list as one, and the button that opens another. `next` gives the parameters
// for the page after these rows.
async function paged(route, query, next) {
  const list = JSON.stringify([route, { ...query, at: null, jobs_at: null }]);
  const pages = openPages.get(list) ?? 1;
  const all = await api(route, query);
  for (let loaded = 1; loaded < pages && all.more; loaded++) {
    const { rows, more } = await api(route, { ...query, ...next(all.rows) });
    Object.assign(all, { rows: [...all.rows, ...rows], more });
  }
  const showMore = () => {
    openPages.set(list, pages + 1);
    expansions++;
    render();
  };
  return { ...all, button: all.more && link("Show more", showMore) };
}

function go(changes, { replace = false } = {}) {
  Object.assign(state, changes);
  const url = `#${encodeURIComponent(JSON.stringify(state))}`;
  if (replace) history.replaceState(null, "", url);
  else history.pushState(null, "", url);
  render();
}

function readUrl() {
  try {
    state = { ...INITIAL, ...JSON.parse(decodeURIComponent(location.hash.slice(1))) };
  } catch {
    state = { ...INITIAL };
  }
  if (!TABS.includes(state.tab)) state.tab = INITIAL.tab;
  if (state.statement !== null) $("#statement").value = state.statement;
  if (filterInputs.some((input) => $("#more-filters").contains(input) && state.inputs[input.name])) {
    $("#more-filters").parentElement.open = true;
  }
}

const valueProperty = (input) => (input.type === "checkbox" ? "checked" : "value");

function storeInput({ target }) {
  go({ inputs: { ...state.inputs, [target.name]: target[valueProperty(target)] } }, { replace: true });
}

function showInputs() {
  for (const input of filterInputs) {
    const property = valueProperty(input), value = state.inputs[input.name] ?? "";
    if (input[property] !== value) input[property] = value; // Assigning would erase half a date.
  }
}

// The lists show whole seconds, so a time without a fraction includes all of its second.
const lastMsOf = (text) => Date.parse(text) + (/:\d\d\.\d/.test(text) ? 0 : 999);

function filters(form) {
  const entries = [...form.elements].filter((input) => (input.type === "checkbox" ? input.checked : input.value));
  const read = { failed: () => true, internal: () => true, from_ms: Date.parse, to_ms: lastMsOf };
  return Object.fromEntries(entries.map(({ name, value }) => [name, (read[name] ?? String)(value)]));
}

// Actors

function openActor(actor, key, more = {}) {
  go({ tab: "actors", actor, key, path: [], field: null, inputs: { ...state.inputs, item: "" }, ...more });
}

const drawTypes = pane("#types", async ({ at, type }) => {
  const { counts } = await api("counts", { at });
  const choice = (name, label, number) => h("button", {
    ariaPressed: name === type, onclick: () => go({ type: name, order: "", descending: false }),
  }, label, " ", h("span.dim", {}, count(number)));
  const total = Object.values(counts).reduce((sum, number) => sum + number, 0);
  return [
    overview.types.length > 1 && choice("", "All", total),
    overview.types.map((name) => choice(name, name, counts[name] ?? 0)),
  ];
});

const drawActors = pane("#actors", async ({ query, waits }) => {
  if (!query) return empty(WAITING);
  const { rows, fields, button } = await paged("actors", query, (before) => ({ skip: before.length }));
  if (!rows.length) return nothing("No actors match at this position.", waits);
  const heading = (order, label) => {
    const isSorted = order === query.order, descending = isSorted && !query.descending;
    return h("th", { ariaSort: isSorted ? (query.descending ? "descending" : "ascending") : "none" },
      link(label, () => go({ type: query.actor, order, descending })));
  };
  const draw = ({ actor, key, text, cells }) => {
    const open = h(
      "button.row",
      { title: named(key) },
      h("span", {}, !query.actor && h("span.dim", {}, `${actor} `), h("b", {}, named(key))),
    );
    open.dataset.actor = JSON.stringify([actor, key]);
    queueMicrotask(() => markChosen(open));
    const cell = (content) => h("td", { title: content ?? "" }, content);
    return h(
      "tr",
      { onclick: () => openActor(actor, key, { step: null }) },
      h("td", {}, open),
      (cells ?? [text]).map(cell),
    );
  };
  const body = h("tbody", {}, rows.map(draw));
  const columns = query.actor ? fields.map((name) => heading(name, name)) : h("th", {}, "state");
  return [
    h("table.grid.values.actors", {}, h("thead", {}, h("tr", {}, heading("", "key"), columns)), body),
    button,
  ];
});

function markChosen(row) {
  const { actor, step } = row.dataset;
  row.ariaCurrent = actor ? actor === JSON.stringify([state.actor, state.key]) : Number(step) === state.step;
}

// A step of a path that has led to an object ends with that object's number, so that the path stays with it.
const stepName = (label) => named(label.replace(/\0\d+$/, ""));

const drawTitle = pane("#actor-title", async ({ actor, key, path }) => {
  if (actor === null) return [];
  const crumb = (text, length) => link(text, () => openActor(actor, key, { path: path.slice(0, length) }));
  const close = h(
    "button.close",
    { title: "Back to the grid", ariaLabel: "Close", onclick: () => openActor(null, null, { step: null }) },
    "×",
  );
  const below = path.map((label, at) => [" › ", crumb(stepName(label), at + 1)]);
  return [close, h("h2", {}, crumb(`${actor} ${named(key)}`, 0), below)];
});

// A line may break between the labels of a path, but never within one.
const labels = (path) =>
  path.map(stepName).flatMap((label, at) => [at > 0 && " › ", h("span.label", { title: label }, label)]);
const marked = (text, was) => [h("mark", {}, text ?? "(removed)"), was && " ", was && h("del", {}, was)];

let shownValue = null; // The actor and the path whose fields are shown.

const drawFields = pane("#fields", async ({ field, waits, ...query }) => {
  const wantedValue = JSON.stringify([query.actor, query.key, query.path]);
  // The fields of the same value stay until newer ones arrive, since a busy actor is redrawn all the time.
  const isOpening = wantedValue !== shownValue;
  shownValue = wantedValue;
  if (query.actor === null) return [];
  const { exists, rows, size, step, title, referrers, referrers_count } =
    await withNotice("#fields", waitingFor("Reading the actor"), () => isOpening, () => api("actor", query));
  $("#item-search").hidden = size < 20 && !query.search;
  if (!exists) return nothing("It does not exist at this position.", waits);
  const item = ({ path, text, was }) => h("span.item", {}, labels(path), ": ", marked(text, was));
  const value = ({ text, changed, was, items, more_items }) => (items
    ? [items.map(item), more_items && h("span.item.dim", {}, "and more changes"), h("span.item", {}, text)].flat()
    : changed ? marked(text, was) : text);
  const row = (content) => {
    const { label } = content;
    const openInside = () => openActor(query.actor, query.key, { path: [...query.path, content.open ?? label] });
    return h("div.field", {},
      h("button.row.mono", {
        title: "Find the command that last changed this",
        ariaCurrent: label === field,
        onclick: () => findChange(label, query.at),
      }, h("span.dim", {}, named(label)), h("span.grow", {}, value(content))),
      content.size > 0 && link(`${count(content.size)} ›`, openInside));
  };
  const referrer = (path) =>
    h("div.mono", {}, link(labels(path), () => openActor(query.actor, query.key, { path: path.slice(0, -1) })));
  return [
    title && h("h3.mono", { id: "object" }, title),
    rows.map(row),
    size > rows.length && h("p.dim", {}, `${count(rows.length)} of ${count(size)} items; search for others.`),
    referrers && h("div", { id: "referrers" }, h("h3", {}, "Referred to by"), referrers.map(referrer),
      referrers_count > referrers.length && h("p.dim", {}, `and ${count(referrers_count - referrers.length)} more`)),
    h("p.dim", {}, step && `Marked: what ${step.position} changed. `,
      "Click a field to find the command that last changed it."),
  ];
});

// A field's last change is looked up when the detail is drawn; the search begins at `step`.
const findChange = (field, step) => go({ field, step });

function stepRow(step, isWide) {
  const row = h("button.row", { title: step.text, onclick: () => go({ step: step.step, field: null }) },
    h("span.fixed.mono.dim.position", {}, step.position),
    isWide && h("span.fixed.dim.time", {}, time(step.time_ms).slice(11, 19)),
    isWide && h("span.caller", { title: step.caller ?? "" },
      step.caller ? named(step.caller) : h("span.dim", {}, "–")),
    (isWide || step.key !== state.key) && h("span.actor", {},
      (isWide || step.actor !== state.actor) && h("span.dim", {}, `${step.actor} `),
      step.actor && named(step.key)),
    h("span.grow.mono", {},
      step.text.startsWith(`${step.actor}.`) ? step.text.slice(step.actor.length + 1) : step.text),
    !isWide && step.caller && h("span.caller.dim", { title: step.caller }, named(step.caller)),
    ARRIVALS[step.via] && h("span.fixed.dim", {}, ARRIVALS[step.via]),
    step.status !== "OK" && badge(step.status));
  row.dataset.step = step.step;
  queueMicrotask(() => markChosen(row));
  return row;
}

async function pagedSteps(route, query, draw, emptyText, waits) {
  const { rows, button } = await paged(route, query, (before) => ({ at: before.at(-1).step - 1 }));
  if (!rows.length) return [await nothing(emptyText, waits)];
  return [...await Promise.all(rows.map(draw)), button].filter(Boolean);
}

async function jobDetails({ id, started_by: starter }, at) {
  const list = (failed) => pagedSteps("visits", { at, job: id, failed }, (step) => stepRow(step, true), "None.");
  const [failures, visits] = await Promise.all([list(true), list(false)]);
  return [
    h("h3", {}, "Started by"), starter ? stepRow(starter, true) : empty("A command before the start of this log."),
    h("h3", {}, "Failures and rejections"), ...failures,
    h("h3", {}, "Visits"), ...visits,
  ];
}

const JOB_COLORS = { running: "dim", complete: "OK", incomplete: "REJECTED", failed: "FAILED" };

async function jobRow({ job, position, time_ms }, at) {
  const details = h("div.visits");
  const row = h("button.row", { title: `Job ${job.id}` },
    h("span.fixed.mono.dim.position", {}, position),
    h("span.fixed.dim.time", {}, time(time_ms).slice(11, 19)),
    h("span.caller.dim", {}, "–"),
    h("span.actor.opener", {}, "job"),
    h("span.grow", { title: job.counts }, h("span.mono", {}, job.command), h("span.dim", {}, ` ${job.counts}`)),
    h(`span.fixed.status.${JOB_COLORS[job.state]}`, {}, job.state.toUpperCase()));
  const show = async (isOpen) => {
    row.ariaExpanded = isOpen;
    details.hidden = !isOpen;
    if (isOpen) details.replaceChildren(...await jobDetails(job, at).catch((error) => [empty(messageOf(error))]));
  };
  row.onclick = () => {
    go({ job: details.hidden ? job.id : null }, { replace: true });
    show(details.hidden);
  };
  await show(state.job === job.id); // Otherwise an open row would collapse for a moment whenever the log grows.
  return h("div.job", {}, row, details);
}

const stepList = (query, isWide, waits) => pagedSteps(
  "steps",
  { ...query, jobs_at: query.at },
  (step) => (step.job ? jobRow(step, query.at) : stepRow(step, isWide)),
  "No commands match up to this position.",
  waits,
);
const drawSteps = pane("#steps", async ({ query, waits }) => (query ? stepList(query, true, waits) : empty(WAITING)));
const drawHistory = pane("#history", async ({ query }) =>
  query.actor === null ? [] : [h("h3", {}, "Commands that reached it"), await stepList(query, false)]);

// One command

const drawDetail = pane("#detail", async ({ step, field, actor, key, path }, isWanted) => {
  if (step === null) return [];
  let note;
  if (field !== null) {
    const name = [...path, field].map(stepName).join(" › ");
    let change = { resume: step };
    const progress = h("progress", { ariaLabel: "Share of the log that has been searched" });
    const searching = h("p.empty", { id: "searching", role: "status" },
      `Searching for the last change of ${name}… `, progress);
    await withNotice("#detail", searching, isWanted, async () => {
      while ("resume" in change && isWanted()) {
        if (change.resume < step) progress.value = 1 - change.resume / step;
        change = await api("change", { at: change.resume, actor, key, path: [...path, field] });
      }
    });
    if (!change.step) return empty(`No earlier command in the log changed ${name}.`);
    step = change.step;
    note = h("p.note", {}, change.is_inside ? "This command wrote inside " : "This command changed ",
      h("code", {}, name), ` of ${actor} ${named(key)}`,
      !change.is_inside &&
        [" from ", h("code", {}, change.was ?? "nothing"), " to ", h("code", {}, change.text ?? "nothing")],
      ". ",
      h("button.link", { id: "earlier", onclick: () => findChange(field, step - 1) }, "Previous change"));
  }
  const detail = await withNotice("#detail", waitingFor("Replaying the command"), isWanted,
    () => api("explain", { step }));
  const actorLink = (target) =>
    link(`${target.actor} ${named(target.key)}`, () => openActor(target.actor, target.key, { at: step, step }));
  const part = (title, rows) => rows.length > 0 && [h("h3", {}, title), table("table.values", null, rows)];
  const scheduled = (kind, verbs) => detail.timers.filter((timer) => timer.kind === kind)
    .map((timer) => [actorLink(timer), timer.text, h("span.dim", {}, verbs[timer.change](timer))]);
  const test = h("div");
  return [
    note,
    h("h2", {}, detail.text),
    h("p.dim", {},
      `${["timer", "effect"].includes(detail.kind) ? ARRIVALS[detail.via] : detail.kind} ${detail.position}`,
      detail.kind === "command" && ARRIVALS[detail.via] && ` (${ARRIVALS[detail.via]})`,
      detail.actor && [" to ", actorLink(detail)],
      detail.caller && ` from ${named(detail.caller)}`, ` at ${time(detail.time_ms)}`),
    detail.result && h("p", {},
      detail.via === "operator" ? detail.result : ["It was given ", h("code", {}, detail.result)]),
    h("p", {}, badge(detail.status), " ", h("code", {}, detail.outcome)),
    h("div.actions", {},
      h("button", { id: "copy", onclick: (event) => copyTest(step, event.target, test) }, "Copy as pytest"),
      h("button", { onclick: () => go({ at: step - 1 }) }, "State before"),
      h("button", { onclick: () => go({ at: step }) }, "State after")),
    test,
    part("Changes", detail.changes.map((change) => [actorLink(change), labels(change.path),
      [change.was && [h("del", {}, change.was), " → "], h("mark", {}, change.text ?? "(removed)")]])),
    detail.more_changes && h("p.dim", {}, "It made more changes than are listed. Open an actor to see what is marked."),
    part("Events", detail.events.map((event) => [actorLink(event), event.text,
      event.audience && h("span.dim", {}, `private, to ${event.audience.join(", ") || "nobody"}`)])),
    part("Timers", scheduled("timer", { added: (timer) => `due ${time(timer.due_ms)}`, removed: () => "cancelled" })),
    part("Effects", scheduled("effect", { added: () => "started", removed: () => "finished" })),
    detail.calls.length > 0 && h("h3", {}, "Calls"),
    detail.calls.map(drawCall),
    detail.truncated && h("p.dim", {}, "The trace is too long to be shown in full."),
  ];
});

function drawCall(call, at) {
  const assignments = (values) => Object.entries(values).map(([name, text]) => `${name} = ${text}`).join(", ");
  const indent = Math.min(...call.lines.filter(({ text }) => text).map(({ text }) => text.search(/\S/)));
  const line = ({ number, text, hits, values, raised }) =>
    h(`div.line${hits ? ".ran" : ""}${raised ? ".raised" : ""}`, {},
      h("span.number", {}, number), h("code", {}, text.slice(indent)),
      h("span.locals", {}, hits > 1 && `×${hits} `, assignments(values)));
  const element = h("details.call", { open: at < 8 },
    h("summary.mono", {}, h("b", {}, call.name),
      call.key !== null && [" on ", h("span.target", {}, `${call.actor} ${named(call.key)}`)],
      h("span.dim", {}, ` ${assignments(call.arguments)}`),
      call.raised ? h("span.status", {}, ` raised ${call.raised}`) : call.result !== "None" && ` → ${call.result}`),
    h("div.source", {}, call.lines.map(line)));
  element.style.marginLeft = `${Math.min(call.depth, 8) * 16}px`;
  return element;
}

async function copyTest(step, button, container) {
  try {
    const { source } = await api("pytest", { step });
    container.replaceChildren(h("pre", { id: "test", tabIndex: 0 }, source));
    const copied = navigator.clipboard.writeText(source);
    button.textContent = await copied.then(() => "Copied", () => "Copy it from below");
  } catch (error) {
    container.replaceChildren(h("p.status", {}, messageOf(error)));
  }
}

// SQL

let runs = 0;
let resultSteps = Infinity; // How many steps the log had when the result was asked for.

const drawResult = pane("#result", async ({ statement, step }) => {
  resultSteps = overview.steps;
  if (statement === null) return [];
  $("#result").replaceChildren(empty("Running…"));
  const at =
    step === null ? null : step ? (await api("summary", { step })).position : String(overview.first_entry || 1);
  const { columns, rows, truncated, position, notes } = await api("sql", { statement, at });
  const cell = (text) => (text === null ? h("span.dim", {}, "null") : /^$|^\s|\s$/.test(text) ? named(text) : text);
  const size = `${truncated ? "The first " : ""}${count(rows.length)} ${rows.length === 1 ? "row" : "rows"}`;
  return [table("table.grid.values", columns, rows.map((row) => row.map(cell))),
    [`${size} at ${position}`, ...notes].map((text) => h("p.dim", {}, text))];
});

const drawTables = pane("#tables", async () => {
  const { rows } = await api("sql");
  const select = (name) => {
    $("#statement").value = `select * from "${name.replaceAll('"', '""')}" limit 20`;
    runStatement();
  };
  const names = [...new Set(rows.map(([name]) => name))];
  const columns = (name) =>
    rows
      .filter((row) => row[0] === name)
      .map(([, column, type]) =>
        h("div.row.mono", { title: type }, h("span", {}, column), h("span.grow.dim", {}, type.toLowerCase())),
      );
  return [
    h("h3", {}, "Tables"),
    names.map((name) =>
      h(
        "details",
        {},
        h(
          "summary",
          {},
          link(name, (event) => (event.preventDefault(), select(name))),
        ),
        columns(name),
      ),
    ),
  ];
});

function runStatement() {
  const statement = $("#statement").value;
  runs++;
  go({ statement }, { replace: statement === state.statement });
}

// Live

const drawLive = pane("#live", async ({ replica }) => {
  const [live, failures] = await Promise.all([
    api("live", { replica }),
    api("steps", { at: overview.steps, failed: true }),
  ]);
  return liveCards(live, failures.rows, {
    chosen: replica,
    choose: (name) => go({ replica: name }),
    openStep: (step) => go({ tab: "commands", step, field: null }),
  });
});

// The frame

const drawMoment = pane("#moment", async (step) => {
  const detail = step ? await api("summary", { step }) : null;
  if (document.activeElement !== $("#position")) $("#position").value = detail?.position ?? "start";
  $("#slider").ariaValueText = detail?.position ?? "start";
  return detail ? time(detail.time_ms) : "before the first command";
});

function render() {
  const { tab, actor, key, path, field, step } = state;
  const at = now();
  showInputs();
  document.body.dataset.tab = tab;
  for (const button of tabButtons) button.ariaCurrent = button.dataset.tab === tab;
  for (const section of document.querySelectorAll("section")) {
    section.hidden = !section.dataset.tabs.split(" ").includes(tab);
  }
  // A list has the whole width until one of its rows is chosen.
  if (step === null) $("#detail").hidden = true;
  if (actor === null) $("#inspector").hidden = true;
  document.querySelectorAll(".row[data-actor], .row[data-step]").forEach(markChosen);
  $("#timeline").hidden = tab === "live";
  Object.assign($("#slider"), { max: overview.steps, value: at });
  $("#latest").ariaPressed = state.at === null;
  if (tab === "live") drawLive({ replica: state.replica, tick: Math.floor(Date.now() / POLL_MS) });
  const waits = isWaiting();
  if (overview.indexed_entry === undefined) { // The other tabs need the index.
    if (isIndexing()) for (const draw of [drawActors, drawSteps]) draw({});
    return;
  }
  drawMoment(at);
  if (tab === "actors") {
    const { order, descending } = state;
    const type = state.type ?? defaultType ?? overview.largest_type ?? "";
    drawTypes({ at, type });
    const query = { at, actor: type, order, descending, ...filters($("#actor-filters")) };
    drawActors({ query, expansions, waits });
    drawTitle({ actor, key, path });
    drawFields({ at, actor, key, path, field, search: $("#item-search").value, waits });
    drawHistory({ query: { at, actor, key }, expansions });
  }
  if (tab === "commands") drawSteps({ query: { at, ...filters($("#step-filters")) }, expansions, waits });
  if (tab === "actors" || tab === "commands") {
    drawDetail(field === null ? { step, field } : { step, field, actor, key, path });
  }
  if (tab === "sql") {
    drawTables(overview.build);
    drawResult({ statement: state.statement, step: state.at === null ? null : at, runs });
    $("#outdated").hidden = state.statement === null || state.at !== null || overview.steps <= resultSteps;
  }
}

function showProblem(text) {
  Object.assign($("#problem"), { textContent: text ?? "", hidden: !text });
}

function showReach(firstEntry, firstTimeS) {
  if (!firstTimeS) return;
  const date = time(firstTimeS * 1000).slice(0, -4);
  Object.assign($("#reach"), {
    textContent: firstEntry ? `History since ${date}` : `Whole history, since ${date}`,
    title: firstEntry ? `It begins at entry ${firstEntry}. To look further back, restore a backup.` : "",
  });
}

async function poll() {
  try {
    const before = overview;
    overview = await api("overview");
    const { app, directory, types, error, warning } = overview;
    const { first_entry: first = 0, replayed_entry: done = 0, last_entry: last } = overview;
    if (!types.includes(defaultType)) defaultType = isIndexing() ? null : overview.largest_type;
    showProblem(error ?? warning);
    document.title = `${app} · leftfold console`;
    $("#app").textContent = app;
    Object.assign($("#directory"), { textContent: directory.split("/").at(-1), title: directory });
    showReach(first, overview.first_time_s);
    $("#indexing").hidden = !isIndexing();
    $("#indexing-text").textContent = last ? `Indexing entry ${count(done)} of ${count(last)}` : "Reading the log";
    if (last > first) $("progress").value = (done - first) / (last - first);
    else $("progress").removeAttribute("value");
    if (String(types) !== String(before.types)) {
      $("select").replaceChildren(new Option("All types", ""), ...types.map((type) => new Option(type, type)));
      $("#statement").value ||= `select * from "${overview.largest_type}" limit 20`;
    }
    if (before.generation && before.generation !== overview.generation) {
      go({ at: null, step: null, field: null }, { replace: true }); // The steps have new numbers.
    }
    render();
  } catch (error) {
    showProblem(messageOf(error));
  }
  setTimeout(poll, $("#indexing").hidden ? POLL_MS : POLL_MS / 4);
}

function moveTo(step) {
  go({ at: step >= overview.steps ? null : Math.max(0, step) }, { replace: true });
}

// Moves are queued, so that each key press counts from where the one before it ended.
let moving = Promise.resolve();
function moveBy(forward) {
  const move = async () => {
    const { internal } = filters($("#step-filters"));
    moveTo((await api("neighbor", { step: now(), forward, internal })).step);
  };
  moving = moving.then(move).catch((error) => showProblem(messageOf(error)));
}

async function jump(text) {
  const isPosition = /^\d+(\.\d+)?$/.test(text);
  const time_ms = lastMsOf(/^\d\d?:/.test(text) ? `${time(Date.now()).slice(0, 10)} ${text}` : text);
  $("#position").setCustomValidity("");
  try {
    if (!isPosition && Number.isNaN(time_ms)) throw new Error("Write INDEX, INDEX.ORDINAL or a time such as 14:00.");
    const { step } = await api("locate", isPosition ? { position: text } : { time_ms });
    go({ at: step, step: step || null, field: null });
  } catch (error) {
    $("#position").setCustomValidity(error.message);
    $("#position").reportValidity();
  }
}

function onKey(event) {
  const { key, target } = event;
  if (key === "Enter" && target.id === "statement" && (event.ctrlKey || event.metaKey)) return runStatement();
  if (key === "Enter" && target.id === "position") return jump(target.value.trim());
  if (key === "Escape") return target.blur();
  if (event.ctrlKey || event.metaKey || target.matches("input:not([type=range]), textarea, select")) return;
  const neighbor = { ArrowDown: 1, ArrowUp: -1 }[key];
  const rows = [...(target.closest(".list")?.querySelectorAll(".row") ?? [])];
  // By itself, the slider would also stop at each internal request.
  const isForward = { ArrowRight: true, ArrowUp: true, ArrowLeft: false, ArrowDown: false }[key];
  if (target.id === "slider" && isForward !== undefined && !event.altKey) moveBy(isForward);
  else if (neighbor && rows.length) rows[rows.indexOf(target) + neighbor]?.focus();
  else if (key === "[" || key === "]") moveBy(key === "]");
  else if (key === "/") $("section:not([hidden]) :is(input, textarea)")?.focus();
  else if (TABS[key - 1] && !event.altKey) go({ tab: TABS[key - 1] });
  else return;
  event.preventDefault();
}

for (const button of tabButtons) button.onclick = () => go({ tab: button.dataset.tab });
for (const form of document.forms) form.onsubmit = (event) => event.preventDefault();
for (const input of filterInputs) input.oninput = storeInput;
// Browsers limit how often the URL may change, so it follows only when the slider is released.
$("#slider").oninput = ({ target }) => {
  state.at = target.valueAsNumber;
  render();
};
$("#slider").onchange = ({ target }) => moveTo(target.valueAsNumber);
$("#back").onclick = () => moveBy(false);
$("#forward").onclick = () => moveBy(true);
$("#latest").onclick = () => moveTo(Infinity);
$("#run").onclick = runStatement;
addEventListener("keydown", onKey);
addEventListener("popstate", () => {
  readUrl();
  render();
});
readUrl();
render();
poll();
