/** Encodes and decodes an application's messages as MessagePack, according to the types in the schema.
 *
 * A value arrives exactly, or not at all: an integer beyond 2^53 is an error, unless BigInt is asked for. A dict is
 * a Map, whose keys may be numbers, and a set is a Set. Dates, times, durations, UUIDs and decimals are strings, which
 * are exact. In a union of classes, `$type` is the name of the class. Under `Any`, a dict whose keys are text is a
 * plain object.
 *
 * It also copies values that cannot be encoded yet, applies patches, and has what all parts of the script use.
 */

/** A call that ended without a reply. `name` says why: Rejected (the handler refused), Unknown (it may or may
 *  not have run), ActorFailed, BadRequest and the other errors of leftfold's clients. */
export class LeftfoldError extends Error {
  /** If the handler raised a subclass of Rejected: its `name` and its `fields`. */
  rejection = null;

  constructor(name, message) {
    super(message || name);
    this.name = name;
  }
}

/** Runs one of the page's own callbacks. An exception in it is reported as uncaught, and affects no other callback. */
export function guarded(action) {
  try { action(); } catch (error) { (globalThis.reportError ?? console.error)(error); }
}

/** Rejects with the error, or else resolves with what `read` returns. */
export function settle({ resolve, reject }, error, read) {
  if (error) return reject(error);
  try { resolve(read()); } catch (failure) { reject(failure); }
}

/** Calls the page's callback with the first value, and with each that differs from the one before. */
export function deduplicated(callback) {
  let last;
  return value => {
    if (value !== last) guarded(() => callback(last = value));
  };
}

/** Passes an error to the page's callback, or reports it as uncaught if there is none. */
export function reporter(callback) {
  return error => guarded(() => {
    if (!callback) throw error;
    callback(error);
  });
}

// Creating one of these costs more than using it. A decoder would drop a leading U+FEFF by default.
const encoder = new TextEncoder(), decoder = new TextDecoder("utf-8", { ignoreBOM: true });

// Field names and most keys are short and ASCII. For those, a loop is faster than a call to the encoder or decoder.
const SHORT_MAX = 31;

function isShortAscii(text) {
  if (text.length > SHORT_MAX) return false;
  for (let at = 0; at < text.length; at++) if (text.charCodeAt(at) > 0x7f) return false;
  return true;
}

function copyAscii(text, bytes, start) {
  for (let at = 0; at < text.length; at++) bytes[start + at] = text.charCodeAt(at);
  return bytes;
}

function decodeText(bytes, start, end) {
  let text = "", at = start;
  if (end - start <= SHORT_MAX) while (at < end && bytes[at] < 0x80) text += String.fromCharCode(bytes[at++]);
  return at === end ? text : decoder.decode(bytes.subarray(start, end));
}

const TIMESTAMP = -1, HUGE_INT = 1; // MessagePack's extension types
const fits64 = big => BigInt.asIntN(64, big) === big;

export class Writer {
  bytes = new Uint8Array(256);
  view = new DataView(this.bytes.buffer);
  length = 0;

  reserve(count) {
    const at = this.length;
    this.length += count;
    if (this.length > this.bytes.length) {
      const larger = new Uint8Array(2 * this.length);
      larger.set(this.bytes);
      this.bytes = larger;
      this.view = new DataView(larger.buffer);
    }
    return at;
  }

  // `reserve` may replace both arrays, so it comes first.
  put(bytes) { const at = this.reserve(bytes.length); this.bytes.set(bytes, at); }
  u8(value) { const at = this.reserve(1); this.bytes[at] = value; }
  u16(value) { const at = this.reserve(2); this.view.setUint16(at, value); }
  u32(value) { const at = this.reserve(4); this.view.setUint32(at, value); }
  i64(value) { const at = this.reserve(8); this.view.setBigInt64(at, value); }
  f64(value) { const at = this.reserve(8); this.view.setFloat64(at, value); }

  /** Writes the header of a string, bytes, a list or a map. A length below `limit` is combined with the byte `short`.
   *  Otherwise, `long` has the first bytes for lengths of 8 bits (if the type has that form), 16 bits and 32 bits. */
  head(length, short, limit, long) {
    if (length < limit) this.u8(short | length);
    else if (long.length === 3 && length < 256) { this.u8(long[0]); this.u8(length); }
    else if (length < 65536) { this.u8(long.at(-2)); this.u16(length); }
    else { this.u8(long.at(-1)); this.u32(length); }
  }

  int(value) {
    if (value >= -32 && value < 128) this.u8(Number(value) & 0xff);
    else if (fits64(value = BigInt(value))) { this.u8(0xd3); this.i64(value); }
    else if (BigInt.asUintN(64, value) === value) { this.u8(0xcf); this.i64(value); }
    else this.hugeInt(value);
  }

  /** An extension with the number in two's complement, little-endian. */
  hugeInt(value) {
    const length = (value.toString(16).length >> 1) + 1;
    this.head(length, 0, 0, [0xc7, 0xc8, 0xc9]);
    this.u8(HUGE_INT);
    this.put(unhex(BigInt.asUintN(8 * length, value).toString(16).padStart(2 * length, "0")).reverse());
  }

  string(value) {
    if (isShortAscii(value)) {
      const at = this.reserve(1 + value.length);
      this.bytes[at] = 0xa0 | value.length;
      copyAscii(value, this.bytes, at + 1);
      return;
    }
    const bytes = encoder.encode(value);
    this.head(bytes.length, 0xa0, 32, [0xd9, 0xda, 0xdb]);
    this.put(bytes);
  }

  done() { return this.bytes.slice(0, this.length); }
}

const TEXTS = new Set(["str", "date", "datetime", "time", "timedelta", "UUID", "ZoneInfo", "Decimal"]);
/** A type of the schema as an array: its kind, followed by its parameters. */
const parts = type => (Array.isArray(type) ? type : [type]);
const LISTS = ["list", "sequence", "tuple", "set", "frozenset"];
const isSet = kind => kind === "set" || kind === "frozenset";
/** Whether a value is an object with fields. In a union, an array or a Map must not pass for an object that has no
 *  fields. */
const isRecord = value => typeof value === "object" && value !== null &&
  ![Array, Map, Set, Date, Uint8Array].some(kind => value instanceof kind);
/** Reads a field, and ignores what every object inherits, since a field may be called `constructor` or `valueOf`. */
const fieldOf = (value, name) => (name in Object.prototype && !Object.hasOwn(value, name) ? undefined : value[name]);
/** A constant of a Literal or an Enum. JSON would round a large integer, so the schema has it as text. */
const constantOf = value => (value?.bigint ? BigInt(value.bigint) : value);

/** Whether a number has only the bits of these flags. */
function isCombination(value, flags) {
  if (typeof value !== "bigint" && !Number.isSafeInteger(value)) return false;
  return flags.reduce((rest, flag) => rest & ~BigInt(flag), BigInt(value)) === 0n;
}

class BrokenText extends TypeError {}

/** Whether a value is a string. Throws for half of a surrogate pair, which the encoder would replace with U+FFFD. */
function isText(value, where) {
  if (typeof value !== "string") return false;
  const at = value.search(/\p{Surrogate}/u);
  if (at < 0) return true;
  throw new BrokenText(`${where} has half of a character, such as an emoji, at index ${at}: ` +
    'shorten text with [...text].slice(0, count).join(""), or repair it with text.toWellFormed()');
}

const TAG = "$type";
/** The names of a union's classes in the schema, by tag. */
const classesOf = type => new Map(parts(type)[0] !== "union" ? [] :
  type.slice(1).filter(member => parts(member)[0] === "class").map(([, name]) => [name.split("~")[0], name]));

const fieldTypes = new WeakMap();

/** The types of a class's fields, by name. */
function typesOf(fields) {
  if (!fieldTypes.has(fields)) fieldTypes.set(fields, new Map(fields));
  return fieldTypes.get(fields);
}

/** Write a value of this type, or throw what is wrong with it. `schema` has the classes and the enums. */
function write(out, type, value, where, schema) {
  const [kind, ...of] = parts(type);
  const mismatch = () => {
    const actual = typeof value === "string" ? JSON.stringify(value) : String(value);
    const hint = TEXTS.has(kind) && kind !== "str" ? ", as text" : "";
    const expected = kind === "literal" ? `one of ${of.map(constantOf).join(", ")}` : kind;
    return new TypeError(`${where} is ${expected}${hint}, and not ${actual}`);
  };
  if (kind === "datetime" && value instanceof Date && !Number.isNaN(+value)) value = value.toISOString();
  if (isSet(kind) && value instanceof Set) value = [...value];
  if (kind === "any") {
    writeAny(out, value, where, schema);
  } else if (kind === "None") {
    if (value != null) throw mismatch();
    out.u8(0xc0);
  } else if (kind === "bool") {
    if (typeof value !== "boolean") throw mismatch();
    out.u8(value ? 0xc3 : 0xc2);
  } else if (kind === "int") {
    if (typeof value !== "bigint" && !Number.isSafeInteger(value)) throw mismatch();
    out.int(value);
  } else if (kind === "float") {
    if (typeof value !== "number") throw mismatch();
    out.u8(0xcb);
    out.f64(value);
  } else if (TEXTS.has(kind)) {
    if (!isText(value, where)) throw mismatch();
    out.string(value);
  } else if (kind === "bytes") {
    if (!(value instanceof Uint8Array)) throw mismatch();
    out.head(value.length, 0, 0, [0xc4, 0xc5, 0xc6]);
    out.put(value);
  } else if (LISTS.includes(kind)) {
    if (!Array.isArray(value) || (kind === "tuple" && value.length !== of.length)) throw mismatch();
    out.head(value.length, 0x90, 16, [0xdc, 0xdd]);
    for (const [at, item] of value.entries()) {
      write(out, kind === "tuple" ? of[at] : of[0], item, `${where}[${at}]`, schema);
    }
  } else if (kind === "dict") {
    const isMap = value instanceof Map;
    if (!isMap && (!["str", "any"].includes(of[0]) || !isRecord(value))) throw mismatch();
    const items = isMap ? [...value] : Object.entries(value);
    out.head(items.length, 0x80, 16, [0xde, 0xdf]);
    for (const [name, item] of items) {
      write(out, of[0], name, `a key of ${where}`, schema);
      write(out, of[1], item, `${where}[${String(name)}]`, schema);
    }
  } else if (kind === "literal" || kind === "enum") {
    const allowed = (kind === "literal" ? of : Object.values(schema.enums[of[0]])).map(constantOf);
    const plain = typeof value === "bigint" && Number.isSafeInteger(Number(value)) ? Number(value) : value;
    const isFlag = kind === "enum" && schema.flags?.includes(of[0]);
    if (!allowed.includes(plain) && !(isFlag && isCombination(plain, allowed))) throw mismatch();
    const plainType = plain === null ? "None" : { string: "str", boolean: "bool" }[typeof plain] ?? "int";
    write(out, plainType, plain, where, schema);
  } else if (kind === "union") {
    writeUnion(out, type, value, where, schema);
  } else {
    if (!isRecord(value)) throw mismatch();
    writeFields(out, schema.classes[of[0]], value, where, schema);
  }
}

/** Write what JSON has, or bytes, a BigInt or a Map. As in JSON, an undefined property is left out. */
function writeAny(out, value, where, schema) {
  const type = typeOfAny(value);
  if (!type) throw new TypeError(`${where} is plain data, and not ${String(value)}`);
  const defined = isRecord(value) ? new Map(Object.entries(value).filter(([, item]) => item !== undefined)) : value;
  write(out, type, defined, where, schema);
}

function typeOfAny(value) {
  if (value == null) return "None";
  if (typeof value === "number") return Number.isSafeInteger(value) ? "int" : "float";
  if (typeof value !== "object") return { string: "str", boolean: "bool", bigint: "int" }[typeof value];
  if (value instanceof Date) return "datetime";
  if (value instanceof Uint8Array) return "bytes";
  if (value instanceof Set) return ["set", "any"];
  return Array.isArray(value) ? ["list", "any"] : ["dict", "any", "any"];
}

function writeUnion(out, type, value, where, schema) {
  const [, ...of] = type;
  const before = out.length, classes = classesOf(type);
  if (classes.size > 1 && classes.has(value?.[TAG])) {
    return writeFields(out, [[TAG, "str"], ...schema.classes[classes.get(value[TAG])]], value, where, schema);
  }
  // A float takes every number, so an enum or a literal gets the first choice.
  const isConstant = member => ["enum", "literal"].includes(parts(member)[0]);
  const others = of.filter(member => !isConstant(member) && (classes.size < 2 || parts(member)[0] !== "class"));
  for (const member of [...of.filter(isConstant), ...others]) {
    try {
      return write(out, member, value, where, schema);
    } catch (error) {
      if (!(error instanceof TypeError) || error instanceof BrokenText) throw error;
      out.length = before;
    }
  }
  if (classes.size > 1) throw new TypeError(`${where} needs ${TAG}: ${[...classes.keys()].join(" or ")}`);
  throw new TypeError(`${where} is ${of.map(member => parts(member)[0]).join(" or ")}, and not ${String(value)}`);
}

// A record has a renamed field under each of its names, since the page may know any of them. If the page edits it and
// sends it back, the names disagree. So the record also has a digest of the value, as in "$was title subject", which
// shows the name that was edited. Its key is no symbol, since deep copies and form libraries would drop that.
const WAS = "$was ";

/** FNV-1a, of 32 bits. */
function digestOfValue(value) {
  const text = JSON.stringify(pack(value));
  let digest = 0x811c9dc5;
  for (let at = 0; at < text.length; at++) digest = Math.imul(digest ^ text.charCodeAt(at), 0x01000193);
  return digest;
}

function addOtherNames(record, names) {
  const value = record[givenName(record, names)];
  if (value === undefined) return;
  for (const name of names) record[name] = value;
  record[WAS + names.join(" ")] = digestOfValue(value);
}

/** A record in which the names of each renamed field agree again. It keeps only those that are `known`. */
function reconciled(record, known) {
  const digestKeys = Object.keys(record).filter(key => key.startsWith(WAS));
  if (digestKeys.length === 0) return record;
  const copy = Object.assign(Object.create(Object.getPrototypeOf(record)), record);
  for (const key of digestKeys) {
    const names = key.slice(WAS.length).split(" ");
    const present = names.filter(name => Object.hasOwn(record, name));
    const edited = present.findLast(name => digestOfValue(record[name]) !== record[key]);
    for (const name of [key, ...names]) {
      if (known.has(name)) copy[name] = record[edited ?? present[0]];
      else delete copy[name];
    }
  }
  return copy;
}

/** The name under which an object has a renamed field. If it has several, a former one wins. */
function givenName(value, names) {
  const given = names.filter(name => fieldOf(value, name) !== undefined);
  return given.filter(name => Object.hasOwn(value, name)).at(-1) ?? given[0];
}

/** Writes a record. Each of `fields` is [name, type, whether it is optional, all its names if it was renamed]. */
export function writeFields(out, fields, record, where, schema) {
  const known = typesOf(fields);
  const value = reconciled(record, known);
  const extra = Object.keys(value).find(name => !known.has(name) && name !== TAG);
  if (extra !== undefined) {
    throw new TypeError(`${where} has no field ${extra}, but ${[...known.keys()].join(", ") || "none"}`);
  }
  const present = fields.filter(([name, , , names]) =>
    (names ? name === givenName(value, names) : fieldOf(value, name) !== undefined));
  const missing = fields.find(([name, , optional]) => !optional && fieldOf(value, name) === undefined);
  if (missing) throw new TypeError(`${where} needs ${missing[0]}`);
  out.head(present.length, 0x80, 16, [0xde, 0xdf]);
  for (const [name, type, , names] of present) {
    out.string(names?.at(-1) ?? name); // The oldest name is still understood after a rollback.
    write(out, type, value[name], `${where}.${name}`, schema);
  }
}

const tooLarge = big => new RangeError(`${big} is too large for a number: use connect({ bigint: true })`);
const recordKinds = new WeakMap();

/** The class of the objects with these fields, and the names of each field that was renamed. */
function recordKindOf(fields, className) {
  if (!recordKinds.has(fields)) {
    const renamed = fields.flatMap(([name, , , names]) => (name === names?.[0] ? [names] : []));
    recordKinds.set(fields, { Class: { [className]: class {} }[className], renamed });
  }
  return recordKinds.get(fields);
}

export class Reader {
  at = 0;

  constructor(bytes, schema, bigint) {
    this.bytes = bytes;
    this.view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.schema = schema;
    this.bigint = bigint;
  }

  /** Moves past `count` bytes, and returns where they begin. */
  take(count) { return (this.at += count) - count; }

  /** The length of 8, 16 or 32 bits that follows the first byte. */
  size(bits) {
    if (bits === 8) return this.view.getUint8(this.take(1));
    return bits === 16 ? this.view.getUint16(this.take(2)) : this.view.getUint32(this.take(4));
  }

  /** Converts an integer to a number or a BigInt, as its type and the option `bigint` demand. It never rounds an
   *  int. */
  integer(big, type) {
    if (typeof big === "number" && !this.bigint) return big;
    const kinds = parts(type)[0] === "union" ? parts(type).slice(1) : [type];
    if (this.bigint && kinds.includes("int")) return BigInt(big);
    const number = Number(big);
    const isFloat = kinds.includes("float") && !kinds.includes("int");
    if (Number.isSafeInteger(number) || isFloat) return number;
    if (this.bigint) return big; // It is a constant of a Literal or an Enum.
    throw tooLarge(big);
  }

  /** The next value, whose type is in the schema. */
  value(type) {
    const first = this.view.getUint8(this.take(1));
    if (first < 0x80) return this.integer(first, type);
    if (first < 0x90) return this.map(first & 15, type);
    if (first < 0xa0) return this.list(first & 15, type);
    if (first < 0xc0) return this.text(first & 31);
    if (first >= 0xe0) return this.integer(first - 256, type);
    switch (first) {
      case 0xc0: return null;
      case 0xc2: return false;
      case 0xc3: return true;
      case 0xc4: case 0xc5: case 0xc6: {
        const length = this.size(8 << (first - 0xc4)), at = this.take(length);
        return this.bytes.slice(at, at + length);
      }
      case 0xc7: case 0xc8: case 0xc9: return this.extension(this.size(8 << (first - 0xc7)), type);
      case 0xd6: case 0xd7: case 0xd8: return this.extension(4 << (first - 0xd6), type);
      case 0xca: return this.view.getFloat32(this.take(4));
      case 0xcb: return this.view.getFloat64(this.take(8));
      case 0xcc: case 0xcd: case 0xce: return this.integer(this.size(8 << (first - 0xcc)), type);
      case 0xcf: return this.integer(this.view.getBigUint64(this.take(8)), type);
      case 0xd0: return this.integer(this.view.getInt8(this.take(1)), type);
      case 0xd1: return this.integer(this.view.getInt16(this.take(2)), type);
      case 0xd2: return this.integer(this.view.getInt32(this.take(4)), type);
      case 0xd3: return this.integer(this.view.getBigInt64(this.take(8)), type);
      case 0xd9: case 0xda: case 0xdb: return this.text(this.size(8 << (first - 0xd9)));
      case 0xdc: case 0xdd: return this.list(this.size(16 << (first - 0xdc)), type);
      case 0xde: case 0xdf: return this.map(this.size(16 << (first - 0xde)), type);
      default: throw new TypeError("the web server sent an invalid value");
    }
  }

  text(length) {
    const at = this.take(length);
    return decodeText(this.bytes, at, at + length);
  }

  extension(length, type) {
    if (this.view.getInt8(this.take(1)) === TIMESTAMP) return this.datetime(length);
    const at = this.take(length), digits = hex(this.bytes.slice(at, at + length).reverse());
    return this.integer(BigInt.asIntN(8 * length, BigInt(`0x${digits}`)), type);
  }

  /** MessagePack's timestamp, of 4, 8 or 12 bytes, as RFC 3339 text in UTC. */
  datetime(length) {
    const at = this.take(length), high = this.view.getUint32(at);
    const [seconds, nanoseconds] = length === 4 ? [high, 0]
      : length === 8 ? [(high & 3) * 2 ** 32 + this.view.getUint32(at + 4), high >>> 2]
      : [Number(this.view.getBigInt64(at + 4)), high];
    const fraction = nanoseconds ? `.${String(Math.floor(nanoseconds / 1000)).padStart(6, "0")}` : "";
    return `${new Date(seconds * 1000).toISOString().slice(0, -5)}${fraction}Z`;
  }

  /** The member of a union that is such a container, or the type itself. */
  member(type, kinds) {
    return parts(type)[0] === "union" ? parts(type).slice(1).find(member => kinds.includes(parts(member)[0])) : type;
  }

  list(length, type) {
    if (type === "any") return Array.from({ length }, () => this.value(type));
    const [kind, ...of] = parts(this.member(type, LISTS));
    const items = Array.from({ length }, (_, at) => this.value(kind === "tuple" ? of[at] : of[0]));
    return isSet(kind) ? new Set(items) : items;
  }

  map(length, type) {
    if (type === "any") {
      const items = Array.from({ length }, () => [this.value(type), this.value(type)]);
      return items.every(([key]) => typeof key === "string") ? Object.fromEntries(items) : new Map(items);
    }
    const classes = classesOf(type);
    if (classes.size > 1) {
      this.value("str"); // The tag is the first field.
      const tag = this.value("str"), name = classes.get(tag);
      if (name === undefined) throw new TypeError(`the web server sent the unknown class ${tag}`);
      return Object.assign(this.fields(length - 1, this.schema.classes[name], name), { [TAG]: tag });
    }
    const [kind, ...of] = parts(this.member(type, ["dict", "class"]));
    if (kind === "class") return this.fields(length, this.schema.classes[of[0]], of[0]);
    return new Map(Array.from({ length }, () => [this.value(of[0]), this.value(of[1])]));
  }

  fields(length, fields, name) {
    const types = typesOf(fields);
    const { Class, renamed } = recordKindOf(fields, name);
    const record = new Class();
    for (let left = length; left > 0; left--) {
      const field = this.value("str");
      record[field] = this.value(types.get(field));
    }
    for (const names of renamed) addOtherNames(record, names);
    return record;
  }

  /** A message: its fields, in an object whose class has its name. */
  message(id) {
    if (id === 0) return null;
    const description = this.schema.messages[id];
    const message = this.record(description.fields, description.name);
    return description.boxed ? message.value : message;
  }

  record(fields, name) {
    const first = this.view.getUint8(this.take(1));
    return this.fields(first < 0x90 ? first & 15 : this.size(16 << (first - 0xde)), fields, name);
  }
}

export function encodeKey(kind, key, actor) {
  if (kind === "str" && isText(key, `the key of ${actor}`)) {
    return isShortAscii(key) ? copyAscii(key, new Uint8Array(key.length), 0) : encoder.encode(key);
  }
  if (kind === "UUID" && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(key)) return unhex(key.replaceAll("-", ""));
  if (kind === "bytes" && key instanceof Uint8Array) return key;
  if (kind === "int" && (typeof key === "bigint" ? fits64(key) : Number.isSafeInteger(key))) {
    const bytes = new Uint8Array(8);
    new DataView(bytes.buffer).setBigInt64(0, BigInt(key), true);
    return bytes;
  }
  if (kind === "str" && Array.isArray(key)) {
    throw new TypeError(`the key of ${actor} is str, and not an array: for a tuple, pass JSON.stringify(key)`);
  }
  throw new TypeError(`the key of ${actor} is ${kind}, and not ${String(key)}`);
}

export function decodeKey(kind, bytes, bigint) {
  if (kind === "bytes") return bytes.slice();
  if (kind === "UUID") return hex(bytes).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  if (kind === "str") return decodeText(bytes, 0, bytes.length);
  const big = new DataView(bytes.buffer, bytes.byteOffset).getBigInt64(0, true);
  if (!bigint && !Number.isSafeInteger(Number(big))) throw tooLarge(big);
  return bigint ? big : Number(big);
}

/** A value of any type as JSON, for `unpack`. Unlike structuredClone, it reads proxies and inherited getters, which is
 *  how frameworks keep a form's state. What no field can hold becomes a symbol, which `write` refuses. */
export function pack(value, parents = []) {
  if (value === null || typeof value === "string" || typeof value === "boolean") return value;
  if (value === undefined) return ["undefined"];
  if (typeof value === "number") return ["number", Object.is(value, -0) ? "-0" : String(value)];
  if (typeof value === "bigint") return ["bigint", String(value)];
  if (typeof value !== "object" || parents.includes(value)) return ["other", typeof value];
  if (value instanceof Uint8Array) return ["bytes", hex(value)];
  if (value instanceof Date) return ["date", String(+value)];
  const inner = [...parents, value], packAll = items => Array.from(items, item => pack(item, inner));
  if (Array.isArray(value)) return ["array", packAll(value)];
  if (value instanceof Set) return ["set", packAll(value)];
  if (value instanceof Map) return ["map", packAll(value)];
  return ["object", packAll(Object.entries(value)), packAll(inheritedEntries(value))];
}

/** The properties that an object inherits, such as getters. Those of the browser's own objects are left out, since an
 *  element leads to the whole document. */
function inheritedEntries(object) {
  const entries = new Map();
  if (Object.prototype.toString.call(object) !== "[object Object]") return entries;
  for (let base = object; (base = Object.getPrototypeOf(base)) && base !== Object.prototype;) {
    for (const name of Object.getOwnPropertyNames(base)) {
      try {
        const value = Object.hasOwn(object, name) ? undefined : object[name];
        if (value !== undefined && typeof value !== "function") entries.set(name, value);
      } catch { /* The message may not have this field at all. */ }
    }
  }
  return entries;
}

export function unpack(packed) {
  if (!Array.isArray(packed)) return packed;
  const [kind, content, inherited] = packed;
  switch (kind) {
    case "undefined": return undefined;
    case "number": return Number(content);
    case "bigint": return BigInt(content);
    case "bytes": return unhex(content);
    case "date": return new Date(Number(content));
    case "array": return content.map(unpack);
    case "set": return new Set(content.map(unpack));
    case "map": return new Map(content.map(unpack));
    case "object": {
      const object = Object.fromEntries(content.map(unpack));
      return inherited.length ? Object.setPrototypeOf(object, Object.fromEntries(inherited.map(unpack))) : object;
    }
    default: return Symbol(content);
  }
}

export const copyOf = value => unpack(pack(value));

/** The bytes that a patch makes of `base`; patches.py has the format. */
export function patched(base, patch) {
  const STEP_SIZE = 12;
  const view = new DataView(patch.buffer, patch.byteOffset, patch.byteLength), parts = [];
  for (let at = 0; at < patch.length;) {
    const [added, start, copied] = [0, 4, 8].map(offset => view.getUint32(at + offset, true));
    at += STEP_SIZE + added;
    parts.push(patch.subarray(at - added, at), base.subarray(start, start + copied));
  }
  return joined(parts);
}

export function joined(parts) {
  if (parts.length === 1) return parts[0];
  const all = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  parts.reduce((at, part) => (all.set(part, at), at + part.length), 0);
  return all;
}

export const hex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, "0")).join("");
export const unhex = text => Uint8Array.from(text.match(/../g) ?? [], digits => parseInt(digits, 16));
