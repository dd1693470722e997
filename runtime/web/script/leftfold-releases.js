/** Tells a page whether the app's active build differs from the one that it first connected to,
 *  and lets it go on using the names that a release has changed. */

import { guarded } from "./leftfold-values.js";

/** The actors of a schema, by their current and former names. */
export function actorsOf(schema) {
  const current = Object.entries(schema.actors);
  const former = current.flatMap(([, actor]) => (actor.was ?? []).map(name => [name, actor]));
  return new Map([...former, ...current]);
}

/** The id and description of each command, query and event, by "kind actor name", with current and former names. */
export function routesOf(schema) {
  const routes = new Map();
  for (const entry of Object.entries(schema.messages)) {
    const [, message] = entry;
    const add = (kind, actor) => {
      routes.set(`${kind} ${actor} ${message.name}`, entry);
      for (const actorName of [actor, ...schema.actors[actor].was ?? []]) {
        for (const name of [message.name, ...message.was ?? []]) {
          const route = `${kind} ${actorName} ${name}`;
          if (!routes.has(route)) routes.set(route, entry);
        }
      }
    };
    if (message.kind) add(message.kind, message.actor);
    for (const actor of message.emitted ?? []) add("event", actor);
  }
  return routes;
}

export class Releases {
  watchers = new Set();
  firstBuild = null;            // its checksum
  isOutdated = false;

  takeBuild(checksum) {
    this.firstBuild ??= checksum;
    const isOutdated = checksum !== this.firstBuild;
    if (isOutdated === this.isOutdated) return;
    this.isOutdated = isOutdated;
    for (const watcher of this.watchers) guarded(() => watcher(isOutdated));
  }

  /** Calls the watcher now and at each change. Returns the function that stops it. */
  watch(watcher) {
    this.watchers.add(watcher);
    watcher(this.isOutdated);
    return () => { this.watchers.delete(watcher); };
  }
}
