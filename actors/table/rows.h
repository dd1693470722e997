/* *Rows* let a large Table keep its values without an object for each.
 *
 *     accounts: Table[int, Account]  # Account is a @state class whose fields are all scalars.
 *
 * Each Account would need an instance, and an object for each number in it. So a large Table packs such a value into
 * a row beside its record, with 8 bytes for each field.
 *
 * Reading a value returns a real instance, which the Table then holds in place of the row. A little later the Table
 * packs it again, but only if nothing else refers to it.
 *
 * Invariant: a program cannot tell rows from objects, so replicas need not agree on which values are rows. A number
 * may come back as another object of equal value, as it does after a restart.
 *
 * No function here runs Python code.
 */
#pragma once
#include "message_codec.h"

enum { ROWS_RECENT = 32 };
enum { FIELD_OBJECT, FIELD_INT, FIELD_FLOAT };

union row_field {
    PyObject *object; /* a plain value, which refers to nothing */
    int64_t integer;
    double real;
};

struct rows {
    struct message_codec *codec; /* a reference: the class, and its fields in the order of a row */
    size_t count;
    uint32_t recent[ROWS_RECENT], next_recent; /* a ring of the newest instances' positions; the oldest is packed */
    uint32_t sweep;                     /* where to look next for instances that left the ring while in use */
};

/* Return how a field is kept in a row: FIELD_OBJECT, FIELD_INT or FIELD_FLOAT. The record's value has two bits for
 * each field, above its tag. */
static inline unsigned int field_kind(uint64_t value, size_t field) { return value >> 2 * (field + 1) & 3; }

/* After a key was added with this value: switch to rows if the table is large enough. Records may move. */
void rows_consider(struct table *table, PyObject *value);

/* The others are for tables with rows. */

/* Return a new reference to a record's value, unpacking it if it is a row. Returns NULL if there is no memory. */
PyObject *rows_read(struct table *table, struct record *record);
/* Note that a record was given an object, which may become a row later. */
void rows_written(struct table *table, const struct record *record);
/* Pack this many of the newest records, where possible. */
void rows_pack(struct table *table, size_t count);
/* Convert every row to an object. 0: no memory. */
int rows_unpack(struct table *table);
/* Release the fields of a record's row; the caller replaces or removes the value. */
void rows_release(struct table *table, const struct record *record);
