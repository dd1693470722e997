// The Live tab: charts and tables of what the replicas measure. console.js fetches the figures.

import { badge, chart, count, duration, empty, h, link, named, table, time } from "./dom.js";

const FAILURES_MAX = 8;

const card = (title, content) => h("div.card", {}, h("h3", {}, title), content);
const tableCard = (title, headings, rows) => card(title, table("table.grid", headings, rows));
const percent = (value) => (value === null ? "–" : `${Number(value.toFixed(1))} %`);

function highlighted({ highlights }, ns, text = duration(ns)) {
  return h("span", { className: Object.keys(highlights).find((name) => ns >= highlights[name]) ?? "" }, text);
}

// `chosen` is the replica that the user has chosen, or null. `choose` sets that.
export function liveCards(live, failures, { chosen, choose, openStep }) {
  const since = live.recent ? `last ${Math.round(live.timed_s)} s` : "since the start";
  return [
    h("div", {},
      live.replicas.length > 1 && replicaChoice(live, chosen, choose),
      h("p", {}, highlighted(live, live.longest_ns, live.diagnosis), " ", h("span.dim", {}, live.unseen)),
      live.timers.map((line) => h("p.slow", {}, line)),
      charts(live)),
    replicasCard(live.replicas),
    latencyCard(live, since),
    handlersCard(live, since),
    live.servers.length > 0 && serversCard(live),
    live.slow.length > 0 && slowCard(live.slow),
    cpuCard(live.processes),
    live.members.length > 1 && membersCard(live.members),
    live.jobs.length > 0 && card("Jobs", live.jobs.map((line) => h("p", {}, line))),
    live.effects.length > 0 && card("Effects", live.effects.map((line) => h("p", {}, line))),
    failuresCard(failures, openStep),
  ];
}

function replicaChoice({ replicas, shown }, chosen, choose) {
  const choice = (name, ...label) => h("button", { ariaPressed: name === chosen, onclick: () => choose(name) }, label);
  return h("div", { id: "replica-choice", role: "group", ariaLabel: "Replica" },
    choice(null, "Automatic", chosen === null && h("span.dim", {}, ` ${shown}`)),
    replicas.map(({ name, role, state }) => choice(name, name, h("span.dim", {}, ` ${role || state}`))));
}

function charts({ history, history_s }) {
  const spanS = Math.min(history_s, 60 * Math.max(1, Math.ceil((history[0]?.age_s ?? 0) / 60)));
  const trend = (title, name, format, fullScale) => chart(title, history, name, format, spanS, fullScale);
  const hasPages = history.some(({ pages }) => pages);
  return h("div.charts", {},
    trend("Commands per second", "commands_per_s", count),
    trend("Commands, p99", "latency_ns", duration),
    trend("Queries, p99", "query_latency_ns", duration),
    trend("Logic busy", "logic_percent", percent, 100),
    trend("Connections", "connections", count),
    hasPages && [trend("Pages", "pages", count), trend("Live queries", "live_queries", count)]);
}

function replicasCard(replicas) {
  const counts = {
    commands_per_s: "Commands/s",
    entries_per_s: "Entries/s",
    connections: "Connections",
    pages: "Pages",
    live_queries: "Live queries",
  };
  const rows = replicas.map((replica) => [
    replica.name,
    replica.state,
    replica.role || "–",
    replica.term,
    ...Object.keys(counts).map((name) => count(replica[name])),
  ]);
  return tableCard("Replicas", ["Replica", "State", "Role", "Term", ...Object.values(counts)], rows);
}

function slowCard(events) {
  const rows = events.map(({ began_s, text, remedy }) =>
    [time(1000 * began_s), h("div.wrapped", {}, text, remedy && h("div.dim", {}, h("code", {}, remedy)))]);
  return h("div.whole-row", {}, tableCard("Slow log", null, rows));
}

function latencyCard(live, since) {
  const total = live.hops.reduce((sum, hop) => sum + hop.wait_p99_ns + hop.work_p99_ns, 0) || 1;
  let elapsed = 0;
  const bar = (hop) => {
    const [wait, work] = [h("span.wait"), h("span.work")];
    wait.style.marginLeft = `${(100 * elapsed) / total}%`;
    wait.style.width = `${(100 * hop.wait_p99_ns) / total}%`;
    work.style.width = `${(100 * hop.work_p99_ns) / total}%`;
    elapsed += hop.wait_p99_ns + hop.work_p99_ns;
    return h("div.track", {}, wait, work);
  };
  const rows = live.hops.map((hop) => {
    const times = [hop.wait_p99_ns, hop.work_p99_ns, Math.max(hop.wait_max_ns, hop.work_max_ns)];
    return [hop.process, hop.name, bar(hop), ...times.map((ns) => highlighted(live, ns))];
  });
  return tableCard(`Latency by step, p99, ${since}`, ["Process", "Step", "", "Queued", "Working", "Max"], rows);
}

function handlersCard(live, since) {
  const rows = [...live.handlers, ...live.activities].sort((a, b) => b.share - a.share).map((row) => [
    h("code", {}, row.label),
    percent(100 * row.share),
    count(row.calls),
    highlighted(live, row.each_ns),
    highlighted(live, row.max_ns),
  ]);
  return tableCard(`Logic's time, ${since}`, ["Handler", "Share", "Calls", "Mean", "Max ever"], rows);
}

function cpuCard(processes) {
  const rows = processes.map((each) => [each.name, percent(each.cpu_percent), percent(each.core_wait_percent)]);
  return tableCard("CPU", ["Process", "Share of a core", "Waiting for a core"], rows);
}

function serversCard(live) {
  const outcomes = { ok: "OK", rejected: "Rejected", refused: "Refused", failed: "Failed", abandoned: "Abandoned" };
  const rows = live.servers.map((server) => [
    server.is_running ? server.name : `${server.name} (gone)`,
    percent(server.cpu_percent),
    percent(server.core_wait_percent),
    count(server.restarts),
    ...Object.keys(outcomes).map((outcome) => count(server.requests[outcome])),
    ...[server.p50_ns, server.p99_ns, server.max_ns].map((ns) => highlighted(live, ns)),
  ]);
  const since = live.servers_s ? `last ${Math.round(live.servers_s)} s` : "since the start";
  const ofProcess = ["Share of a core", "Waiting for a core", "Restarts"];
  const headings = ["Server", ...ofProcess, ...Object.values(outcomes), "p50", "p99", "Max"];
  return h("div.whole-row", {}, tableCard(`Servers, ${since}`, headings, rows));
}

function membersCard(members) {
  const rows = members.map((member) =>
    [member.id, member.is_linked ? duration(member.round_trip_ns) : "unreachable", duration(member.sync_ns)]);
  return tableCard("Members, as this replica sees them", ["Replica", "Round trip", "Sync"], rows);
}

function failuresCard(steps, openStep) {
  const title = "Recent failures and rejections";
  const rows = steps.slice(0, FAILURES_MAX).map((step) => [
    link(step.position, () => openStep(step.step)),
    step.actor && `${step.actor} ${named(step.key)}`,
    [badge(step.status), " ", step.outcome],
  ]);
  return rows.length ? tableCard(title, ["Position", "Actor", "Error"], rows) : card(title, empty("None."));
}
