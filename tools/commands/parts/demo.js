/** What both demos share: the replicas in the header, the banner, and the timing of a failover. */

const PROBE_PAUSE_MS = 10;

/** Says why the page is not live. */
export function showStatus(app, banner) {
  let wasLive = false;
  app.status((state, reason) => {
    wasLive ||= state === "live";
    const reconnecting = wasLive ? "Reconnecting …" : "Waiting for the cluster to start …";
    banner.hidden = state === "live";
    banner.textContent = { reconnecting, behind: "Catching up …" }[state] ?? reason;
  });
}

function roleOf(id, { running, leader }) {
  if (!running.includes(id)) return "dead";
  return id === leader ? "leader" : "follower";
}

export function showReplicas(replicas, container) {
  container.replaceChildren(...[1, 2, 3].map(id => {
    const role = roleOf(id, replicas);
    return Object.assign(document.createElement("span"), { className: role, textContent: `#${id} ${role}` });
  }));
}

/** Kills the leader, and repeats a query until the next one has taken over. Only a leader answers, so the longest wait
 *  is how long the cluster stood still. Returns that, and a sentence that names both leaders. */
export async function killLeader(cluster) {
  const before = await cluster.query("ReplicasOf");
  let pause_ms = 0;
  const timed = async request => {
    const began_ms = performance.now();
    const answer = await request;
    pause_ms = Math.max(pause_ms, performance.now() - began_ms);
    return answer;
  };
  await timed(cluster.ask("KillLeader"));
  let after = before;
  while (after.term === before.term) {
    await new Promise(resolve => setTimeout(resolve, PROBE_PAUSE_MS));
    after = await timed(cluster.query("ReplicasOf"));
  }
  const story = `Replica ${before.leader} was killed with -9, and replica ${after.leader} took over.`;
  return { pause_ms: Math.round(pause_ms), story };
}
