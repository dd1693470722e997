/** The binary frames that a page and the web server exchange; browser_protocol.py describes them. */

import { LeftfoldError } from "./leftfold-values.js";

export const TYPE = { OPEN: 2, COMMAND: 3, CLOSE: 4, QUERY: 5, PING: 8, REPLY: 17, ANSWER: 18, EVENT: 19, REFUSED: 22,
  LIVE: 64, EVENTS: 65, WILL: 66, CANCEL_WILL: 67, REJECTION: 68, PRESENT: 69, ABSENT: 70, PATCHED: 71 };

// The offsets of the fields in frames, as in actors/protocol/slot_layout.py.
const HEADER = { length: 0, type: 4, tag: 6, size: 8 };
const COMMAND = { session: 8, request: 24, unanswered: 32, key_length: 36, version: 38, size: 40 };
const REPLY = { request: 24, index: 32, ordinal: 40, status: 44, size: 48 };
const EVENT = { index: 8, ordinal: 16, number: 20, key_length: 26, size: 40 };
const REFUSED = { request: 24 };
const EVENTS = { number: 8, size: 16 };

const STATUS = ["", "Rejected", "ActorFailed", "Quarantined", "OutOfOrder", "SessionExpired", "UnknownMessage",
  "BadRequest", "WindowExceeded", "TooManySessions", "NoSuchActor", "AnswerForgotten", "ReplyTooLarge", "Skipped",
  "TooManyActors", "Forbidden"];

const OWN_STATUS = { 429: "TooManyRequests", 503: "Unavailable", 507: "MemoryFull" };  // the web server's own

export const REQUEST_HEAD_BYTES = COMMAND.size;
export const PING = new Uint8Array([16, 0, 0, 0, TYPE.PING, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);

const viewOf = bytes => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

/** Reads a little-endian 64-bit integer without BigInt. Request numbers and log indexes stay below 2^53. */
function getUint64(view, at) { return view.getUint32(at, true) + view.getUint32(at + 4, true) * 2 ** 32; }

/** The frame of a command or a query. `session` is the bytes of the session's id. */
export function requestFrame(session, type, id, number, call = {}, unanswered = 0) {
  const { key = new Uint8Array(), body = key, version = 0 } = call;
  const frame = new Uint8Array(COMMAND.size + key.length + body.length);
  const view = new DataView(frame.buffer);
  view.setUint32(HEADER.length, frame.length, true);
  view.setUint16(HEADER.type, type, true);
  view.setUint16(HEADER.tag, id, true);
  frame.set(session, COMMAND.session);
  view.setUint32(COMMAND.request, number % 2 ** 32, true);
  view.setUint32(COMMAND.request + 4, number / 2 ** 32, true);
  view.setUint32(COMMAND.unanswered, unanswered, true);
  view.setUint16(COMMAND.key_length, key.length, true);
  view.setUint16(COMMAND.version, version, true);
  frame.set(key, COMMAND.size);
  frame.set(body, COMMAND.size + key.length);
  return frame;
}

/** The frames in a run of bytes, each as { type, tag, bytes, view }. */
export function splitFrames(run) {
  const frames = [], whole = viewOf(run);
  for (let at = 0; at < run.length;) {
    const bytes = run.subarray(at, at + whole.getUint32(at + HEADER.length, true));
    const view = viewOf(bytes);
    frames.push({ type: view.getUint16(HEADER.type, true), tag: view.getUint16(HEADER.tag, true), bytes, view });
    at += bytes.length;
  }
  return frames;
}

export const bodyOf = ({ bytes }) => bytes.subarray(HEADER.size);

/** The fields of a REPLY, ANSWER, LIVE or PATCHED frame. `error` is null if the request has succeeded. */
export function parseReply({ tag, bytes, view }) {
  const code = view.getUint16(REPLY.status, true);
  const status = OWN_STATUS[code] ?? STATUS[code] ?? "RequestFailed";
  const body = bytes.subarray(REPLY.size);
  return {
    id: tag,
    number: getUint64(view, REPLY.request),
    index: getUint64(view, REPLY.index),
    ordinal: view.getUint32(REPLY.ordinal, true),
    error: status ? new LeftfoldError(status, new TextDecoder().decode(body)) : null,
    body,
  };
}

/** The fields of a REFUSED frame: the number and the type of the request, and the reason. */
export function parseRefusal({ tag, view }) {
  return { number: getUint64(view, REFUSED.request), type: tag >> 8, reason: tag & 0xff };
}

/** The fields of an EVENTS frame: the number of the subscription, and its events. */
export function parseEvents({ bytes, view }) {
  return {
    number: view.getUint32(EVENTS.number, true),
    events: splitFrames(bytes.subarray(EVENTS.size)).map(parseEvent),
  };
}

function parseEvent({ tag, bytes, view }) {
  const keyEnd = EVENT.size + view.getUint16(EVENT.key_length, true);
  return {
    id: tag,
    position: [getUint64(view, EVENT.index), view.getUint32(EVENT.ordinal, true), view.getUint32(EVENT.number, true)],
    key: bytes.subarray(EVENT.size, keyEnd),
    body: bytes.subarray(keyEnd),
  };
}
