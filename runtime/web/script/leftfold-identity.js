/** Copies and compares answers, so that the parts which have not changed can stay the same objects. */

const HASH_FACTOR = 31;         // an odd prime, as in most hashes of strings
const HASH_DEPTH = 3;           // a page may have added cycles to an answer that it has drawn

/** Classifies a value for copying and comparing. A "scalar" is a value whose inside is left alone. That includes a Date
 *  or a File from an optimistic change. */
export function kindOf(value) {
  if (value === null || typeof value !== "object") return "scalar";
  if (Array.isArray(value)) return "array";
  if (value instanceof Map) return "map";
  if (value instanceof Set) return "set";
  if (value instanceof Uint8Array) return "bytes";
  return Object.prototype.toString.call(value) === "[object Object]" ? "record" : "scalar";
}

/** A deep copy in which records keep their classes. */
export function clone(value) {
  switch (kindOf(value)) {
    case "scalar": return value;
    case "array": return value.map(clone);
    case "map": return new Map(Array.from(value, clone));
    case "set": return new Set(Array.from(value, clone));
    case "bytes": return value.slice();
    default: {
      const copy = Object.create(Object.getPrototypeOf(value));
      for (const name of Object.keys(value)) copy[name] = clone(value[name]);
      return copy;
    }
  }
}

/** Classes are compared by name, since each connection makes its own. */
const classNameOf = record => Object.getPrototypeOf(record)?.constructor?.name;

export function isEqual(left, right) {
  if (Object.is(left, right)) return true;
  const kind = kindOf(left);
  if (kind === "scalar" || kind !== kindOf(right)) return false;
  if (kind === "map" || kind === "set") return isEqual([...left], [...right]);
  if (kind !== "record") return left.length === right.length && left.every((item, at) => isEqual(item, right[at]));
  const names = Object.keys(left);
  const isAlike = classNameOf(left) === classNameOf(right) && names.length === Object.keys(right).length;
  return isAlike && names.every(name => Object.hasOwn(right, name) && isEqual(left[name], right[name]));
}

function hashOf(value, depth = HASH_DEPTH) {
  const kind = kindOf(value);
  let hash = 0;
  if (kind === "scalar") {
    const text = String(value);
    for (let at = 0; at < text.length; at++) hash = (hash * HASH_FACTOR + text.charCodeAt(at)) | 0;
  } else if (depth > 0) {
    for (const part of kind === "record" ? Object.values(value) : value) {
      hash = (hash * HASH_FACTOR + hashOf(part, depth - 1)) | 0;
    }
  }
  return hash;
}

/** For each new item, the position of an equal old one, or undefined. No old item is matched twice. */
export function matchItems(oldItems, newItems) {
  let same = 0;
  const shorter = Math.min(oldItems.length, newItems.length);
  while (same < shorter && isEqual(oldItems[same], newItems[same])) same++;
  const byHash = new Map();     // of the other old items' positions, last first
  for (let at = oldItems.length - 1; at >= same; at--) {
    const hash = hashOf(oldItems[at]);
    if (!byHash.has(hash)) byHash.set(hash, []);
    byHash.get(hash).push(at);
  }
  return newItems.map((item, at) => {
    if (at < same) return at;
    const candidates = byHash.get(hashOf(item)) ?? [];
    const found = candidates.findLastIndex(position => isEqual(oldItems[position], item));
    return found < 0 ? undefined : candidates.splice(found, 1)[0];
  });
}

/** Returns a value that equals `fresh`, made of the parts of `old` where they are equal. It modifies only `fresh`. */
export function reuse(old, fresh) {
  const kind = kindOf(fresh);
  if (kind === "scalar" || kind !== kindOf(old)) return fresh;
  if (isEqual(old, fresh)) return old;
  if (kind === "array") return reuseItems(old, fresh);
  if (kind === "map") for (const [key, value] of fresh) fresh.set(key, reuse(old.get(key), value));
  if (kind === "record") for (const name of Object.keys(fresh)) fresh[name] = reuse(old[name], fresh[name]);
  return fresh;
}

/** Does the work of `reuse` for arrays. An item that equals an old one becomes that one. The remaining old and new
 *  items are paired in their order, since a changed item may still have unchanged parts. */
function reuseItems(old, fresh) {
  const matches = matchItems(old, fresh);
  const matched = new Set(matches);
  const changed = old.filter((_, at) => !matched.has(at)).values();
  return fresh.map((item, at) => (matches[at] === undefined ? reuse(changed.next().value, item) : old[matches[at]]));
}
