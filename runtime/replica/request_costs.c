/* request_costs: learns how long each kind of request takes in the logic process. request_costs.h has the terms.
 *
 * The logic process runs the app's handlers, and writes these estimates to shared memory. The consensus process reads
 * them to decide how many requests to admit. A *kind* is one method of the app, or one of leftfold's own requests, and
 * serves as the index into the table. A request is a *slot*, and a *run* is several adjacent slots.
 *
 * The file first finds a request's kind (`request_kind`), and whether it must wait for due timers. Then it reads an
 * estimate (`request_cost_ns`), and finally updates the estimates after a batch (`learn`).
 *
 * Only whole batches are timed. Say that a batch has one request of a kind that is estimated at 1 ms and one at 3 ms,
 * and takes 8 ms. Then the first counts as a sample of 2 ms, and the second as one of 6 ms. Each kind keeps a moving
 * mean of its samples. Their count halves every PERIOD_NS, so an old estimate gives way quickly. */
#define _GNU_SOURCE
#include "request_costs.h"

enum {
    UNMEASURED_NS = 10000000, /* the estimate for a kind that has never run */
    /* The cost may depend on the arguments. This margin, divided by the recent samples, keeps a few
     * cheap calls from letting in thousands of expensive ones. */
    DOUBT_NS = 1000000,
    /* One pause must not make a cheap method look very expensive, so a sample may exceed four times its estimate only
     * by this much. */
    SURPRISE_NS_MAX = 100000000,
    CLIENTS_TURN_NS_MAX = 1000000000, /* one pause must not hold up the next timers for long */
    HISTORY_SAMPLES = 32, /* the weight of the mean against new samples */
    BATCH_KINDS_MAX = 64,
    /* A client sends an empty command in place of one that it has given up. So empty commands tend to come just after a
     * method has become expensive. If they were charged a share of that cost, they would hold up their sessions, so
     * their cost is fixed. */
    EMPTY_KIND = 0,
    EMPTY_NS = 1000,
    SESSION_KIND = OWN_REQUEST_KINDS - 1, /* all that is neither a command nor a query, such as opening a session */
    NAME_BYTES_MAX = 128 /* how much of a message's name is hashed */
};
static const int64_t PERIOD_NS = 2000000000;

/* A *wrapper* is one of leftfold's own requests that carries a message of the app, in a MessagePack map. These are two
 * keys of that map as they are encoded, and the bytes with which MessagePack marks the type of a value. */
static const char ID_KEY[] = "\xaa" "message_id", BODY_KEY[] = "\xa4" "body";
enum { BIN_8 = 0xc4, UINT_8 = 0xcc, UINT_16 = 0xcd, VALUE_HEAD_BYTES = 3 };

/* Store a word that the consensus process may be reading. */
static void set(uint64_t *word, uint64_t value) { __atomic_store_n(word, value, __ATOMIC_RELAXED); }

/* Return where the value of this key begins, or NULL. Searching for the key's bytes, without parsing, is enough: a
 * false match only spoils an estimate. */
static const uint8_t *find_value(const uint8_t *at, const uint8_t *end, const char *key)
{
    size_t key_bytes = strlen(key);
    const uint8_t *found = memmem(at, (size_t)(end - at), key, key_bytes);
    if (!found || (size_t)(end - found) < key_bytes + VALUE_HEAD_BYTES)
        return NULL;
    return found + key_bytes;
}

/* Return a number that identifies the message in a wrapper: its id, or else a hash of its name. A message that is sent
 * by name has the id 0, and its body begins with the name and a zero byte (`by_name` in actors/post.py). */
static uint32_t wrapped_message(const uint8_t *slot)
{
    const uint8_t *begin = slot + WIRE_COMMAND_BYTES, *end = slot + wire_length(slot);
    const uint8_t *id = find_value(begin, end, ID_KEY);
    if (id && id[0] == UINT_16)
        return (uint32_t)id[1] << 8 | id[2];
    if (id && id[0] == UINT_8)
        return id[1];
    if (id && id[0])
        return id[0]; /* MessagePack writes a number below 128 as one byte, without a mark. */
    const uint8_t *body = find_value(begin, end, BODY_KEY);
    if (!body)
        return 0;
    /* Skip the mark, and the length of one or two bytes. */
    const uint8_t *name = body + (body[0] == BIN_8 ? 2 : 3);
    uint32_t hash = 0;
    for (int at = 0; at < NAME_BYTES_MAX && name + at < end && name[at]; at++)
        hash = 31 * hash + name[at];
    return hash;
}

/* Map a message of the app to one of the kinds above leftfold's own. Two messages may get the same kind. */
static uint32_t app_kind(uint32_t message)
{
    return OWN_REQUEST_KINDS + message % (REQUEST_KINDS - OWN_REQUEST_KINDS);
}

uint32_t request_kind(const uint8_t *slot)
{
    uint16_t type = wire_type(slot), message = wire_u16(slot + WIRE_TAG_AT);
    if ((type != WIRE_COMMAND && type != WIRE_QUERY) || wire_length(slot) < WIRE_COMMAND_BYTES)
        return SESSION_KIND;
    if (message)
        return app_kind(message);
    /* Message id 0 marks one of leftfold's own requests, and the version field says which. */
    uint32_t request = wire_u16(slot + WIRE_VERSION_AT);
    switch (request) {
    case WRAPPER_IMPORT_MESSAGE:
    case WRAPPER_RUN_ONCE:
    case WRAPPER_TRACK_QUERY:
    case WRAPPER_FIND_ACTOR:
    case WRAPPER_ASK_AS:
    case WRAPPER_QUERY_AS: /* Each wrapper adds a cost of its own, so it gets its own kind. */
        return app_kind(wrapped_message(slot) + 127 * request);
    default:
        return request % SESSION_KIND;
    }
}

int request_follows_timers(const struct timer_outlook *timers, const uint8_t *slot)
{
    uint32_t kind = request_kind(slot);
    /* A request must wait for due timers if it runs the app's code, which only three of leftfold's own kinds do. */
    if (kind < OWN_REQUEST_KINDS)
        return kind == FINISH_EFFECT_REQUEST || kind == SHOW_ANSWER_REQUEST || kind == SHOW_ANSWER_AS_REQUEST;
    uint16_t message = wire_u16(slot + WIRE_TAG_AT);
    if (!message) /* The request is a wrapper. */
        return wire_u16(slot + WIRE_VERSION_AT) != WRAPPER_FIND_ACTOR;
    for (int at = 0; at < EXEMPT_MESSAGES_MAX; at++)
        if (timers->exempt_ids[at] == message)
            return 0;
    return 1;
}

int any_request_follows_timers(const struct timer_outlook *timers, const uint8_t *run, uint64_t bytes)
{
    for (uint64_t at = 0; at < bytes; at += wire_padded(wire_length(run + at)))
        if (request_follows_timers(timers, run + at))
            return 1;
    return 0;
}

void request_costs_set_outlook(struct request_costs *costs, const struct timer_deadlines *deadlines)
{
    struct timer_deadlines *shared = &costs->timers.deadlines;
    set((uint64_t *)&shared->backlog_ns, (uint64_t)deadlines->backlog_ns);
    set((uint64_t *)&shared->holding_ns, (uint64_t)deadlines->holding_ns);
    set((uint64_t *)&shared->ordered_ns, (uint64_t)deadlines->ordered_ns);
    set((uint64_t *)&shared->due_ns, (uint64_t)deadlines->due_ns);
}

/* Return a kind's count of samples, halved for each period since it was last updated. */
static uint64_t recent_samples(const struct request_cost *cost, int64_t now_ns)
{
    uint64_t period = (uint64_t)(now_ns / PERIOD_NS);
    uint64_t updated_in = request_costs_read(&cost->period);
    uint64_t age = period > updated_in ? period - updated_in : 0;
    /* C leaves a shift by 64 or more undefined. */
    return age < 64 ? request_costs_read(&cost->samples) >> age : 0;
}

int64_t request_cost_ns(const struct request_costs *costs, uint32_t kind, int64_t now_ns)
{
    const struct request_cost *cost = &costs->kinds[kind];
    uint64_t mean_ns = request_costs_read(&cost->mean_ns);
    if (!mean_ns)
        return UNMEASURED_NS;
    uint64_t margin_ns = DOUBT_NS / (1 + recent_samples(cost, now_ns));
    return (int64_t)(mean_ns + margin_ns);
}

/* How many requests of each kind a batch has. Kinds beyond the limit are left out, which makes the rest look more
 * expensive. */
struct mix {
    struct { uint32_t kind, count; } rows[BATCH_KINDS_MAX];
    uint32_t row_count;
};

static void count_kinds(struct mix *mix, const uint8_t *run, uint64_t bytes)
{
    mix->row_count = 0;
    for (uint64_t at = 0, size; (size = wire_slot_bytes(run + at, bytes - at)); at += size) {
        uint32_t kind = request_kind(run + at);
        uint32_t row = 0;
        while (row < mix->row_count && mix->rows[row].kind != kind)
            row++;
        if (row < mix->row_count) {
            mix->rows[row].count++;
        } else if (row < BATCH_KINDS_MAX) {
            mix->rows[row].kind = kind;
            mix->rows[row].count = 1;
            mix->row_count++;
        }
    }
}

/* Move a kind's mean toward `count` new samples, each of which took `each_ns`. */
static void add_samples(struct request_cost *cost, uint32_t count, double each_ns, int64_t now_ns)
{
    uint64_t samples = recent_samples(cost, now_ns);
    double weight = samples < HISTORY_SAMPLES ? (double)samples : HISTORY_SAMPLES;
    double mean_ns = (double)cost->mean_ns;
    double each_ns_max = 4 * mean_ns + SURPRISE_NS_MAX;
    if (each_ns > each_ns_max)
        each_ns = each_ns_max;
    mean_ns = (weight * mean_ns + count * each_ns) / (weight + count);
    /* Add 1, since a mean of 0 stands for a kind that was never measured. */
    set(&cost->mean_ns, 1 + (uint64_t)mean_ns);
    set(&cost->samples, samples + count);
    set(&cost->period, (uint64_t)(now_ns / PERIOD_NS));
}

/* Divide the time of a finished batch among its kinds of request, and update their estimates. */
static void learn(struct request_costs *costs, const uint8_t *run, uint64_t bytes, int64_t began_ns,
                  int64_t now_ns)
{
    struct mix mix;
    count_kinds(&mix, run, bytes);
    double taken_ns = now_ns > began_ns ? (double)(now_ns - began_ns) : 0;
    set(&costs->began_ns, 0); /* No batch is running any more. */
    set(&costs->spent_ns, costs->spent_ns + (uint64_t)taken_ns);
    set(&costs->kinds[EMPTY_KIND].mean_ns, EMPTY_NS);

    /* Add up how long the batch should have taken by the estimates so far. */
    double expected_ns = 0;
    int has_unmeasured_kind = 0;
    for (uint32_t row = 0; row < mix.row_count; row++) {
        uint64_t mean_ns = costs->kinds[mix.rows[row].kind].mean_ns;
        expected_ns += mix.rows[row].count * (double)(mean_ns ? mean_ns : UNMEASURED_NS);
        if (!mean_ns)
            has_unmeasured_kind = 1;
    }

    /* Charge each request the same share of the actual time as it has of the expected time. */
    for (uint32_t row = 0; row < mix.row_count; row++) {
        struct request_cost *cost = &costs->kinds[mix.rows[row].kind];
        if (has_unmeasured_kind && cost->mean_ns)
            continue; /* The shares rest on a guess, which must not spoil measured kinds. */
        double share = (double)(cost->mean_ns ? cost->mean_ns : UNMEASURED_NS) / expected_ns;
        double each_ns = mix.rows[row].kind == EMPTY_KIND ? EMPTY_NS : share * taken_ns;
        add_samples(cost, mix.rows[row].count, each_ns, now_ns);
    }
}

void request_costs_begin(struct request_costs *costs, int64_t now_ns)
{
    set(&costs->began_ns, (uint64_t)now_ns);
}

void request_costs_applied(struct request_costs *costs, uint64_t index, const uint8_t *body,
                           uint64_t bytes, int64_t began_ns, int64_t now_ns)
{
    learn(costs, body, bytes, began_ns, now_ns);
    set(&costs->applied_index, index);
}

void request_costs_answered(struct request_costs *costs, const uint8_t *run, uint64_t bytes,
                            int64_t began_ns, int64_t now_ns)
{
    learn(costs, run, bytes, began_ns, now_ns);
    set(&costs->answered_bytes, costs->answered_bytes + bytes);
}

/* Logic's *own turn* is time that it has spent on timers or jobs. Clients then get a turn of the same length, or what
 * was left of their last turn if that is longer. `clients_turn_ns` is the time at which their turn ends. */
void request_costs_own_turn(struct request_costs *costs, int64_t began_ns, int64_t now_ns)
{
    int64_t left_ns = (int64_t)costs->clients_turn_ns - began_ns, taken_ns = now_ns - began_ns;
    int64_t turn_ns = taken_ns > left_ns ? taken_ns : left_ns;
    if (turn_ns > CLIENTS_TURN_NS_MAX)
        turn_ns = CLIENTS_TURN_NS_MAX;
    set(&costs->clients_turn_ns, (uint64_t)(now_ns + turn_ns));
}
