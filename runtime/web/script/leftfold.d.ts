/** The types of leftfold.js. `leftfold types` writes a copy whose last part is that of one app. */

/** "behind": events come late. "lost": the page was refused or closed, and its calls fail. */
export type State = "live" | "reconnecting" | "behind" | "lost";

/** `name` says why a call failed: Rejected, Unknown, TooManyRequests, ActorFailed and others. */
export class LeftfoldError extends Error {
  /** Set if the handler raised a subclass of Rejected. */
  readonly rejection: Rejection | null;
}

export interface LiveOptions {
  error?: (error: LeftfoldError) => void;
  /** Called when what was received must no longer be shown, because the login has ended. Without it, a live query
   *  draws null. With it, events start over for the next user. */
  reset?: () => void;
  /** Called at first, and whenever the user gains or loses access. It replaces the error `Forbidden`. */
  access?: (isAllowed: boolean) => void;
  /** The page still shows the answer of a query that this one replaces. So it is told to drop that, as if it were this
   *  query's own, if the login ends or access is refused before the first answer. */
  keepPrevious?: boolean;
}

/** What a query with these fields takes as `after`. */
export type CursorOf<Fields> = [keyof Fields] extends [never]
  ? unknown
  : "after" extends keyof Fields ? Readonly<NonNullable<Fields["after"]>> : never;

export interface PaginateOptions<Item = any, Fields = object> extends LiveOptions {
  /** Default: 50. */
  pageSize?: number;
  /** What the query takes as `after` to continue behind an item. With it, each page is a query of its own. */
  cursor?: (item: Item) => CursorOf<Fields>;
}

export interface Pagination {
  hasMore: boolean;
  /** Whether `loadMore` is waiting for its items. */
  isLoading: boolean;
  /** Why the last attempt to load items has failed. */
  error: LeftfoldError | null;
  /** Adds a page, or this many items. It can serve as an event handler. */
  loadMore: (count?: number | object) => void;
}

/** Changes what the live queries of this name show, until their answers reflect the command. `change` returns the new
 *  answer, or modifies the one that it gets. It is called again for each answer that arrives meanwhile. One without
 *  parameters needs no answer, so it is shown even before the query has one. */
export type OptimisticUpdate = <
  Queries extends Record<string, { fields: unknown; answer: unknown }>,
  Name extends keyof Queries & string,
>(
  actor: { readonly "~queries"?: Queries },
  query: Name,
  change: (
    answer: Queries[Name]["answer"] | null,
    fields: Queries[Name]["fields"],
  ) => Queries[Name]["answer"] | null | void,
) => void;

export interface AskOptions {
  optimistic?: (update: OptimisticUpdate) => void;
}

export interface PresenceOptions<Enter, Leave> {
  enterFields?: Enter;
  leaveFields?: Leave;
  /** Called each time before `enter` is sent. */
  entering?: () => void;
  error?: (error: LeftfoldError) => void;
}

type RequiredFields<Name extends string, Fields> = {} extends Fields ? unknown : Record<Name, Fields>;

/** The options of a presence, which may be left out unless one of its commands needs fields. */
export type PresenceArguments<Enter, Leave, Omitted extends string = never> = {} extends Enter & Leave
  ? [options?: Omit<PresenceOptions<Enter, Leave>, Omitted>]
  : [options: Omit<PresenceOptions<Enter, Leave>, Omitted>
      & RequiredFields<"enterFields", Enter>
      & RequiredFields<"leaveFields", Leave>];

/** Sends `enter` on every connection until it is stopped, and `leave` once the user has no such page. */
export type Presence<Commands> = <Enter extends keyof Commands, Leave extends keyof Commands>(
  enter: Enter,
  leave: Leave,
  ...options: PresenceArguments<Commands[Enter], Commands[Leave]>
) => () => void;

export interface EventOptions extends Omit<LiveOptions, "keepPrevious"> {
  /** Start after this position, as passed to a callback. */
  after?: string | null;
  /** Start with this many past events. */
  last?: number;
  /** Called if some events are no longer retained. */
  gap?: () => void;
}

export interface ConnectOptions {
  /** A function is called for each connection, before its token expires, and at intervals after a refusal.
   *  It returns null while nobody is logged in. */
  token?: string | (() => string | null | Promise<string | null>);
  /** The WebSocket of one web server, or of several. Default: the server that served the script. */
  url?: string | string[];
  /** Integers are BigInt. */
  bigint?: Bigint;
  /** Receives the outcome of a command that was called before the page was reloaded. `call` is null if another user
   *  has made it, or if it could not be stored. */
  resumed?: (name: string, reply: unknown, error: Error | null, call: PendingCall | null) => void;
  /** Whether the browser asks before it closes a tab with unanswered commands. Default: true. */
  warnOnClose?: boolean;
  /** When the login ends, unanswered commands wait until the same user is back, instead of failing. */
  waitForLogin?: boolean;
}

export interface Connection {
  /** Who is logged in. */
  readonly caller: string | null;
  /** Whether the state is "lost" because the token was refused. */
  readonly isLoggedOut: boolean;
  /** Calls the watcher now and at each change. Returns a function that unsubscribes it. */
  status(watcher: (state: State, reason: string) => void): () => void;
  /** The current user's unanswered commands, oldest first. */
  readonly pending: readonly PendingCall[];
  /** Calls the watcher now and whenever `pending` changes. Returns a function that unsubscribes it. */
  onPending(watcher: (calls: readonly PendingCall[]) => void): () => void;
  /** Whether the app has had a release since this page first connected. */
  readonly isOutdated: boolean;
  /** Calls the watcher now and whenever `isOutdated` changes. Returns a function that unsubscribes it. */
  onOutdated(watcher: (isOutdated: boolean) => void): () => void;
  /** Resolves when the live queries show all commands that have been answered. */
  synced(): Promise<void>;
  /** Log in again, after the user has changed. */
  renew(): void;
  close(): void;
}

export function connect(options?: ConnectOptions): Leftfold;

// The app

type Bigint = boolean;
export type Rejection = { name: string; fields: any };
export type Key = string | number | bigint | Uint8Array;

/** A call of `ask`. */
export interface PendingCall {
  actor: string;
  key: any;
  name: string;
  fields: any;
}

export interface AnyActors {
  readonly "~events"?: Record<string, { event: any; key: Key }>;
  on(event: string, take: (event: any, at: string, key: Key) => void, options?: EventOptions): () => void;
}

export interface AnyActor extends AnyActors {
  readonly "~queries"?: Record<string, { fields: object; answer: any }>;
  readonly "~commands"?: Record<string, object>;
  presence: Presence<Record<string, object>>;
  ask(command: string, fields?: object, options?: AskOptions): Promise<any>;
  onLeave(command: string, fields?: object): Promise<() => Promise<void>>;
  query(query: string, fields?: object): Promise<any>;
  live(query: string, fields: object, draw: (answer: any, at: string) => void, options?: LiveOptions): () => void;
  paginate(
    query: string,
    fields: object,
    draw: (items: any[] | null, page: Pagination) => void,
    options?: PaginateOptions,
  ): () => void;
}

export type Leftfold = Connection & AnyActor & {
  actor(name: string): AnyActors & ((key: Key) => AnyActor);
} & Record<Capitalize<string>, AnyActors & ((key: Key) => AnyActor)>;
