/* The values of message_codec.h that may need an extension of msgpack (extensions.py, datetimes.py): pydantic's models,
 * values under `Any`, and datetimes that are not in UTC. extension_values.c reads and writes them.
 *
 * As in typed_values.c, the bytes and the values are the same as on the path in Python. A function *declines* anything
 * unusual, by returning NULL or 0, and Python then takes the whole message.
 */
#pragma once
#include "msgpack_reader.h"

/* The function that writes or reads a local datetime, since its form depends on the receiver and on the app. It is set
 * only within `encode_with` and `decode_with`, whose caller gets any exception. If it is NULL, C takes only UTC. */
extern _Thread_local PyObject *local_time_function;

int prepare_extension_values(void);

/* These three handle a Decimal, and are defined in typed_values.c. A *numeral* is the text of a Decimal that is surely
 * within the limits on the numbers in a request. */
int is_numeral(const uint8_t *text, uint64_t length);
PyObject *decimal_from(PyTypeObject *type, const uint8_t *text, uint64_t length);
int write_decimal(uint8_t **at, const uint8_t *end, PyObject *decimal);

/* The readers begin after `head`, the first byte of the value. Each returns a new reference, or NULL. */
PyObject *read_model(struct reader *reader, uint8_t head, const struct typed_field *field);
PyObject *read_untyped(struct reader *reader, uint8_t head, const struct typed_field *field, int depth);
PyObject *read_local_time(struct reader *reader, uint8_t head, const struct typed_field *field);

int write_model(uint8_t **at, const uint8_t *end, const struct typed_field *field, PyObject *model, enum integers integers);
int write_untyped(uint8_t **at, const uint8_t *end, const struct typed_field *field, PyObject *value, int depth);
/* Return the bytes of a datetime that is not in UTC, as a new reference. NULL means that the datetime is declined, or
 * that an exception is set. */
PyObject *bytes_of_local_time(const struct typed_field *field, PyObject *moment);
