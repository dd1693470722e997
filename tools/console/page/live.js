// The Live tab: charts and tables of what the replicas measure. console.js fetches the figures.

import { badge, chart, count, duration, empty, h, link, table } from "./dom.js";

const FAILURES_MAX = 8;

const card = (title, content) => h("div.card", {}, h("h3", {}, title), content);
const tableCard = (title, headings, rows) => card(title, table("table.grid", headings, rows));
const percent = (value) => (value === null ? "–" : `${Number(value.toFixed(1))} %`);

export function liveCards(live, failures, openStep) {
  const since = live.recent ? "last second" : "since the start";
  return [
    charts(live),
    replicasCard(live.replicas),
    latencyCard(live.hops, since),
    handlersCard(live.handlers, since),
    cpuCard(live.processes),
    live.members.length > 1 && membersCard(live.members),
    live.jobs.length > 0 && card("Jobs", live.jobs.map((line) => h("p", {}, line))),
    failuresCard(failures, openStep),
  ];
}

function charts({ history, history_s }) {
  const spanS = Math.min(history_s, 60 * Math.max(1, Math.ceil((history[0]?.age_s ?? 0) / 60)));
  const trend = (title, name, format, fullScale) => chart(title, history, name, format, spanS, fullScale);
  const hasPages = history.some(({ pages }) => pages);
  return h("div.charts", {},
    trend("Commands per second", "commands_per_s", count),
    trend("Latency of a batch", "latency_ns", duration),
    trend("CPU of logic", "logic_percent", percent, 100),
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

function latencyCard(hops, since) {
  const total = hops.reduce((sum, hop) => sum + hop.wait_p50_ns + hop.work_p50_ns, 0) || 1;
  let elapsed = 0;
  const bar = (hop) => {
    const [wait, work] = [h("span.wait"), h("span.work")];
    wait.style.marginLeft = `${(100 * elapsed) / total}%`;
    wait.style.width = `${(100 * hop.wait_p50_ns) / total}%`;
    work.style.width = `${(100 * hop.work_p50_ns) / total}%`;
    elapsed += hop.wait_p50_ns + hop.work_p50_ns;
    return h("div.track", {}, wait, work);
  };
  const rows = hops.map((hop) =>
    [hop.process, hop.name, bar(hop), ...[hop.wait_p50_ns, hop.work_p50_ns, hop.work_p99_ns].map(duration)]);
  return tableCard(`Latency of a batch, median, ${since}`, ["Process", "Step", "", "Queued", "Working", "p99"], rows);
}

function handlersCard(handlers, since) {
  const rows = handlers.map(({ handler, message, calls, each_ns }) =>
    [h("code", {}, handler === "-" ? message : handler), count(calls), duration(each_ns)]);
  return tableCard(`Slowest handlers, ${since}`, ["Handler", "Calls", "Mean"], rows);
}

function cpuCard(processes) {
  const rows = processes.map((process) => [process.name, percent(process.cpu_percent)]);
  return tableCard("CPU", ["Process", "Share of a core"], rows);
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
    `${step.actor} ${step.key}`,
    [badge(step.status), " ", step.outcome],
  ]);
  return rows.length ? tableCard(title, ["Position", "Actor", "Error"], rows) : card(title, empty("None."));
}
