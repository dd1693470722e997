/** The views of `paginate`.
 *
 * Guarantees: a list always shows the first items of its query at one log index, so it has no gap and no duplicate. It
 * keeps the items that it has shown while others are added, and once it has reached the end, it follows that too.
 *
 * The answer of a list also has `hasMore`, and in `following` the item after its last one, if that is known.
 */

import { clone, isEqual, matchItems } from "./leftfold-identity.js";
import { LeftfoldError, copyOf, pack } from "./leftfold-values.js";
import { Feed, View, applyChanges } from "./leftfold-views.js";

const PAGE_SIZE = 50;
const GROWTH_PAGES_MAX = 10;    // without a cursor, each change reruns the whole list, so it must not grow for ever
const PARTS_MAX = 100;          // of a list with a cursor; it leaves most of the page's subscriptions to others
const FILLS_MAX = 20;           // round trips for which one gap may hold up the page
const FILL_PAGES_MAX = 8;       // of one part that fills a gap; each change to it reruns all of them

function checkCount(count) {
  if (!Number.isSafeInteger(count) || count <= 0) throw new RangeError("a page has a positive whole number of items");
}

/** Whether the error may be the app's way of bounding `limit`. */
const isRefusal = error => ["Rejected", "BadRequest"].includes(error?.name);
/** Turns a cursor into a string, so that cursors can be compared and used as the keys of a Map. */
const keyOf = cursor => JSON.stringify(pack(cursor));

/** A feed of some consecutive items of a list. */
class Part extends Feed {
  isWide = false;               // whether it fills a gap with several pages

  /** `bounds` is { limit }, and with a cursor perhaps `after`. */
  constructor(list, bounds) {
    super(list, Object.assign(copyOf(list.fields), bounds));
    this.limit = bounds.limit;
    this.isAtTop = !("after" in bounds);
  }

  /** The decoded answer; null without one, and for an error. */
  get items() {
    const { answer } = this;
    if (!answer || answer.error) return null;
    answer.items ??= answer.read();
    if (answer.items !== null && !Array.isArray(answer.items)) {
      throw new TypeError(`${this.view.name} must return a list to be paginated`);
    }
    return answer.items;
  }

  /** The items' cursors, as strings. */
  get keys() { return this.answer.keys ??= this.items.map(item => keyOf(this.view.cursor(item))); }
}

/** What both kinds of list share. */
class List extends View {
  loading = null;               // what `loadMore` waits for
  loadError = null;             // why the last attempt to load items has failed
  reportedError = null;

  constructor(client, query, render, options = {}) {
    super(client, query, render, options);
    const { pageSize = PAGE_SIZE, cursor } = options;
    checkCount(pageSize);
    this.pageSize = pageSize;
    this.cursor = cursor;
  }

  /** @abstract Returns the answer that the parts make, or null while one is missing. */
  combineParts() {}

  /** @abstract Begins to load this many more items. */
  load(_count) {}

  /** @abstract Returns to the state in which it has had no items. */
  forget() {}

  /** Loads `given` more items, or one page. A page may use it as an event handler, and `given` is then the event. */
  loadMore = given => {
    const count = typeof given === "number" ? given : this.pageSize;
    if (!this.answer?.hasMore || this.answer.isLoading) return;
    checkCount(count);
    this.loadError = null;
    this.load(count);
    this.answer = { ...this.answer, isLoading: true, loadError: null };
    this.hasNews = true;
    this.client.live.updateSoon();
  };

  combine() {
    try {
      return this.combineParts();
    } catch (error) {
      return { ...this.feeds[0].answer, error };
    }
  }

  /** The answer that shows the first `count` of these items. */
  answerWith(items, count, hasMore) {
    const { index, at } = this.feeds[0].answer;
    const read = () => clone(items.slice(0, count));
    return {
      index,
      at,
      read,
      hasMore,
      following: items[count],
      isLoading: this.loading !== null,
      loadError: this.loadError,
    };
  }

  /** Drops everything when the login ends, so that the next user starts with the first page. */
  reset() {
    for (const part of this.feeds.slice(1)) this.closeFeed(part);
    this.loading = this.loadError = null;
    this.forget();
    super.reset();
  }

  /** Returns the items with the optimistic changes applied. The changes also see the item that follows the list, so
   *  that whatever they insert behind that item stays out of sight. */
  changedValue(answer, changes) {
    const items = answer.error ? null : answer.read();
    // A change that cuts its result to `limit` must not push out an item that the list would keep.
    const fields = Object.assign(copyOf(this.fields), { limit: (items?.length ?? 0) + this.pageSize + 1 });
    if (changes.length && answer.following !== undefined) {
      const longer = applyChanges([...items, answer.following], changes, fields) ?? [];
      const end = longer.findLastIndex(item => isEqual(item, answer.following));
      if (end >= 0) return longer.slice(0, end);
    }
    return applyChanges(items, changes, fields);
  }

  show(items, { hasMore = false, isLoading = false, loadError = null }) {
    this.render(items, { hasMore, isLoading, error: loadError, loadMore: this.loadMore });
    if (loadError && loadError !== this.reportedError) this.fail(loadError);
    this.reportedError = loadError;
  }
}

/** The list of a query that takes only `limit`. It has one part, which a longer one replaces when the list grows. It
 *  can recognize its items only by their values. `loading` is the number of items to add. */
export class LimitList extends List {
  wanted = this.pageSize;       // how many items the page has asked for
  known = [];                   // the items of the last answer
  isComplete = false;           // whether those were all
  isBounded = false;            // whether a longer part has failed

  get countMax() { return this.wanted + GROWTH_PAGES_MAX * this.pageSize; }

  start() { this.request(this.pageSize); }

  forget() {
    this.wanted = this.pageSize;
    this.known = [];
    this.isComplete = this.isBounded = false;
  }

  load(count) {
    this.loading = count;
    this.isBounded = false;
  }

  /** Opens a part for at least `needed` items. The count is rounded up to whole pages, which leaves room to grow and
   *  lets more users share a query. One extra item is requested, to learn whether there are more. */
  request(needed, spare = 0) {
    const count = Math.ceil((needed + spare) / this.pageSize) * this.pageSize;
    this.openPart({ needed, count, limit: count + 1 });
  }

  /** Opens a part whose query has this `limit`. It can show `count` items, and is of no use with fewer than
   *  `needed`. */
  openPart({ needed, count, limit }) {
    this.openFeed(Object.assign(new Part(this, { limit }), { needed, count, similar: this.feeds[0]?.number }));
  }

  combineParts() {
    this.choosePart();
    const [part] = this.feeds;
    const { items } = part;
    if (!items) return part.answer;
    // While the page waits for a longer part, new items may push all the known ones out of this one.
    if (this.feeds.length > 1 && this.prepared === null) return null;
    const isFull = items.length >= part.limit;
    let count = this.countToKeep(items);
    const needed = count + (this.loading ?? 0);
    if (needed > part.count && isFull && !this.isBounded) {
      // If new items have outrun the part that the page was waiting for, more will come before the next one.
      const isOutrun = count > part.count && this.prepared === null;
      if (this.feeds.length === 1) this.request(needed, isOutrun ? this.countMax - count : 0);
      if (count > part.count) return null;
    } else if (this.loading) {
      count = this.wanted = Math.min(needed, part.count);
      this.loading = null;
    }
    this.known = items.slice(0, Math.min(count, part.count));
    const hasMore = isFull || items.length > this.known.length;
    this.isComplete = !hasMore && items.length > 0;
    return this.answerWith(items, this.known.length, hasMore);
  }

  /** Once the newest part is answered, it takes over, is retried with the lowest limit that helps, or is given up. */
  choosePart() {
    const [first] = this.feeds;
    const newest = this.feeds.at(-1);
    if (!newest.answer) return;
    const { needed, answer: { error } } = newest;
    const isUntried = newest !== first || this.known.length === 0;
    if (isUntried && isRefusal(error) && newest.limit > needed) {
      this.closeFeed(newest);
      this.openPart({ needed, count: needed, limit: needed });
    } else if (newest !== first && error) {
      this.closeFeed(newest);
      this.isBounded = true;
      if (this.loading) this.loadError = error;
    } else if (newest !== first) {
      this.closeFeed(first);
    }
  }

  /** How long the list must be to have the known items. Those that are missing at its end were probably pushed out. */
  countToKeep(items) {
    const matches = matchItems(this.known, items);
    const found = new Set(matches);
    const last = matches.findLastIndex(match => match !== undefined);
    const pushedOut = this.known.filter((_, at) => at > (matches[last] ?? -1) && !found.has(at)).length;
    const count = this.isComplete ? items.length : last + 1 + pushedOut;
    return Math.min(Math.max(count, this.wanted), this.countMax);
  }
}

/** The list of a query that also takes `after`, the cursor of an item. Its first part begins at the top, and each other
 *  after some item. Parts may overlap. `loading` is the part that `loadMore` has opened. Its `extent` is one of:
 *
 *      { kind: "empty" }           It has had no items. The first ones make it partial.
 *      { kind: "partial", end }    `end` is a part of one item, which begins where the list ends. Once that has no
 *                                  item, the list is whole.
 *      { kind: "whole" }           It shows all items. A gap that cannot be filled makes it partial again.
 */
export class CursorList extends List {
  /** @type {{ kind: "empty" | "partial" | "whole", end?: Part & { hasItem: boolean } }} */
  extent = { kind: "empty" };
  longest = 0;                  // the most items that a part has had; the app may return fewer than `limit`
  filler = new GapFiller(this);

  get end() { return this.extent.end; }

  start() { this.openFeed(new Part(this, { limit: this.pageSize })); }

  forget() {
    this.extent = { kind: "empty" };
    this.longest = 0;
    this.filler = new GapFiller(this);
  }

  load(count) {
    if (this.feeds.length >= PARTS_MAX) {
      this.loadError = new LeftfoldError(
        "TooManyRequests",
        `a list has at most ${PARTS_MAX} pages: raise its pageSize`,
      );
    } else if (this.end) {
      this.loading = this.openAfter(this.end.fields.after, count);
    }
  }

  openAfter(after, limit) { return this.openFeed(new Part(this, { after, limit })); }

  /** Makes the list end after this item, by opening a part of one item there. Until that part is answered, `isFull` is
   *  the guess for whether more items follow. */
  endAfter(item, isFull) {
    if (this.end) this.closeFeed(this.end);
    const end = Object.assign(this.openAfter(this.cursor(item), 1), { hasItem: isFull });
    this.extent = { kind: "partial", end };
  }

  combineParts() {
    const [first] = this.feeds;
    if (!first.items) return first.answer;
    if (this.feeds.some(part => !part.answer && part !== this.loading && part !== this.end)) return null;
    this.longest = Math.max(this.longest, ...this.feeds.map(part => part.items?.length ?? 0));
    this.filler.dropFailedWideParts();
    this.extendEnd();
    let chain = new Chain(this);
    if (chain.count < first.items.length) {
      // Items were removed, and later ones move up to keep the first page full.
      this.endAfter(first.items.at(-1), first.items.length >= first.limit);
      chain = new Chain(this);
    }
    if (chain.count === undefined && this.fillGap(chain)) return null;
    this.filler.endGap();
    const count = chain.count ?? chain.items.length;
    const hasMore = this.hasMoreAfter(chain, count);
    for (const part of this.feeds) {
      if (!chain.parts.includes(part) && part !== this.loading && part !== this.end) this.closeFeed(part);
    }
    // An empty end has done its job, but stays as a part, since it proves that there are no more items.
    if (!hasMore && this.end?.answer) this.extent = { kind: "whole" };
    return this.answerWith([...chain.items.slice(0, count), ...this.end?.items ?? []], count, hasMore);
  }

  /** Moves the end behind the first page, or behind one that has just been loaded. */
  extendEnd() {
    const isEmpty = this.extent.kind === "empty";
    const page = isEmpty ? this.feeds[0] : this.loading;
    if (!page?.answer) return;
    this.loading = null;
    this.loadError = page.answer.error;
    if (page.items?.length) this.endAfter(page.items.at(-1), page.items.length >= page.limit);
    else if (!isEmpty) this.closeFeed(page);
  }

  /** Requests the items that are missing after this chain, and returns whether there is something to wait for. If the
   *  gap cannot be filled, the list now ends before it. */
  fillGap({ items, parts }) {
    if (this.end && !this.end.answer) return true;
    const error = this.feeds.find(part => part.answer?.error)?.answer.error;
    if (error || this.filler.isExhausted || parts.length >= PARTS_MAX) {
      this.loadError = error ?? null;
      this.endAfter(items.at(-1), true);
      return false;
    }
    this.filler.fillAfter(items, parts);
    return true;
  }

  hasMoreAfter(chain, count) {
    const { end } = this;
    if (!end) return false;
    if (end.items) end.hasItem = end.items.length > 0;
    return chain.items.length > count || end.hasItem;
  }
}

/** When new items push two parts of a list apart, it opens a further part to fill the gap. If items arrive too fast for
 *  that, the further parts become wider, and one of them also begins at the top. */
class GapFiller {
  firstEnds = [];               // for each round trip of the current gap, the cursor at which the first part ended
  pages = 1;                    // the width of its parts
  mayWiden = true;              // until a wide part fails

  /** @param {CursorList} list */
  constructor(list) {
    this.list = list;
  }

  get limit() { return this.pages * this.list.pageSize; }

  get isExhausted() { return this.firstEnds.length >= FILLS_MAX; }

  /** Opens a part that begins near the end of `items`. `items` and `parts` are those before the gap. */
  fillAfter(items, parts) {
    const isNewGap = this.firstEnds.length === 0;
    const firstEnd = parts[0].keys.at(-1);
    const isOutrun = !isNewGap && firstEnd !== this.firstEnds.at(-1);
    if (isOutrun && this.mayWiden) this.widen();
    this.firstEnds.push(firstEnd);
    // An overlap of half a part lets as many items arrive before the next gap. A wide gap is crossed in whole parts.
    const halfPart = Math.floor(Math.min(this.list.longest, this.limit, items.length) / 2);
    // New items move a part at the top while the answer travels, so the part after it always needs the overlap.
    const needsOverlap = isNewGap || parts.at(-1).isAtTop;
    const back = needsOverlap ? Math.max(halfPart, 1) : 1;
    this.open({ after: this.list.cursor(items.at(-back)) });
  }

  endGap() { this.firstEnds = []; }

  open(bounds) {
    const part = new Part(this.list, { ...bounds, limit: this.limit });
    part.isWide = this.pages > 1;
    this.list.openFeed(part);
  }

  /** Doubles the width of further parts, and opens one of that width at the top. Only a part at the top can have the
   *  items that arrive while its request travels. */
  widen() {
    this.pages = Math.min(2 * this.pages, FILL_PAGES_MAX);
    if (!this.list.feeds.some(part => part.isAtTop && part.limit === this.limit)) this.open({});
  }

  /** Closes the wide parts that have failed, and returns to single pages. The page has not asked for so many items at
   *  once, so the app's refusal is not reported. */
  dropFailedWideParts() {
    for (const part of this.list.feeds.filter(part => part.isWide && part.answer.error)) {
      this.list.closeFeed(part);
      this.pages = 1;
      this.mayWiden = false;
    }
  }
}

/** Joins as few parts of a list as it takes to reach its end. They are valid at one log index, so a part fits where the
 *  items before it have either its cursor or its first item. */
class Chain {
  parts = [];
  items = [];
  positions = new Map();        // of the items, by their cursors
  count = undefined;            // how many items the list has; undefined if a gap comes first

  constructor(list) {
    this.list = list;
    let next = { part: list.feeds[0], start: 0 };
    while (next && this.parts.length < PARTS_MAX) {
      this.append(next);
      if (list.end) this.count = this.startOf(list.end);
      if (this.isLast(next.part)) this.count ??= this.items.length;
      if (this.count !== undefined) return;
      next = this.furthest();
    }
  }

  append({ part, start }) {
    this.parts.push(part);
    for (const [offset, key] of part.keys.entries()) {
      const at = start + offset;
      if (this.positions.has(key) && this.positions.get(key) !== at) throw this.misfit();
      this.positions.set(key, at);
      this.items[at] = part.items[offset];
    }
  }

  /** Whether the query has no items after this part: the part is empty, or shorter than both its limit and the longest
   *  part seen so far. */
  isLast({ items, limit }) { return items.length === 0 || items.length < Math.min(limit, this.list.longest); }

  /** The position of a part's first item; undefined if there is a gap before it. */
  startOf(part) {
    if (part.isAtTop) return 0;
    const before = this.positions.get(keyOf(part.fields.after));
    const first = part.items ? this.positions.get(part.keys[0]) : undefined;
    if (first <= before) throw this.misfit();
    return before === undefined ? first : before + 1;
  }

  /** The part that fits and reaches furthest, with its start; null if none gets any further. */
  furthest() {
    let best = null;
    let reach = this.items.length;
    for (const part of this.list.feeds) {
      if (!part.items || this.parts.includes(part)) continue;
      const start = this.startOf(part);
      if (start === undefined) continue;
      if (this.isLast(part)) return { part, start };
      if (start + part.items.length > reach) {
        best = { part, start };
        reach = start + part.items.length;
      }
    }
    return best;
  }

  misfit() {
    const rule = "must return only the items that follow `after`, and each item needs a cursor of its own";
    return new TypeError(`${this.list.name} ${rule}`);
  }
}
