/** Tells a page whether the app's active build differs from the one that it first connected to. */

import { guarded } from "./leftfold-values.js";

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
