/* resp_arguments: packs the arguments of an app's own command as the fields of its message.
 *
 * A Redis client sends such a command as words: its name, the actor's key, and then the values of
 * the fields in order. This file converts the words to the key's bytes and a msgpack map. See
 * resp_connection.h. */
#include "resp_connection.h"
#include <ctype.h>
#include <stdlib.h>

/* The number of bytes that follow this first byte of a UTF-8 character, or UINT32_MAX if no character begins with it. */
static uint32_t continuation_bytes(uint8_t first)
{
    if (first < 0x80)
        return 0;
    if (first >= 0xc2 && first < 0xe0)
        return 1;
    if (first >= 0xe0 && first < 0xf0)
        return 2;
    if (first >= 0xf0 && first < 0xf5)
        return 3;
    return UINT32_MAX;
}

static int is_utf8(const uint8_t *at, uint32_t length)
{
    for (uint32_t i = 0; i < length;) {
        uint8_t first = at[i++];
        uint32_t more = continuation_bytes(first);
        if (more > length - i)
            return 0;
        /* Refuse overlong forms, surrogates, and code points above U+10FFFF. */
        if (more && ((first == 0xe0 && at[i] < 0xa0) || (first == 0xed && at[i] > 0x9f) ||
                     (first == 0xf0 && at[i] < 0x90) || (first == 0xf4 && at[i] > 0x8f)))
            return 0;
        for (; more; more--)
            if ((at[i++] & 0xc0) != 0x80)
                return 0;
    }
    return 1;
}

/* Pack an argument as the field's type, which is an `enum resp_value`. Returns NULL, or the error. */
static const char *pack_argument(struct text *to, uint32_t field_type, const struct resp_word *word)
{
    int64_t integer;
    char digits[64], *end;
    switch (field_type) {
    case RESP_BYTES:
        pack_binary(to, word->at, word->length);
        return NULL;
    case RESP_TEXT:
        if (!is_utf8(word->at, word->length))
            return "ERR value is not valid UTF-8";
        pack_text(to, word->at, word->length);
        return NULL;
    case RESP_INTEGER:
    case RESP_BOOLEAN:
        if (resp_integer(word->at, word->length, &integer) != 0)
            return "ERR value is not an integer or out of range";
        if (field_type == RESP_INTEGER)
            pack_integer(to, integer);
        else if (integer == 0 || integer == 1)
            text_add(to, integer ? "\xc3" : "\xc2", 1); /* msgpack's true and false */
        else
            return "ERR value is not 0 or 1";
        return NULL;
    default: /* RESP_REAL */
        if (word->length == 0 || word->length >= sizeof digits || isspace(word->at[0]))
            return "ERR value is not a valid float";
        memcpy(digits, word->at, word->length);
        digits[word->length] = 0;
        double real = strtod(digits, &end);
        int is_nan = real != real;
        if (*end || end != digits + word->length || is_nan)
            return "ERR value is not a valid float";
        pack_real(to, real);
        return NULL;
    }
}

const char *resp_pack_arguments(struct text *to, const struct resp_command *command,
                                const struct resp_request *request)
{
    const struct resp_word *key = &request->words[1];
    int64_t integer;
    if (command->key == RESP_INTEGER) {
        if (resp_integer(key->at, key->length, &integer) != 0)
            return "ERR value is not an integer or out of range";
        text_add(to, &integer, 8);
    } else {
        if (command->key == RESP_TEXT && !is_utf8(key->at, key->length))
            return "ERR value is not valid UTF-8";
        text_add(to, key->at, key->length);
    }
    pack_map(to, request->count - 2);
    for (uint32_t at = 2; at < request->count; at++) {
        const struct resp_field *field = &command->fields[at - 2];
        pack_text(to, field->name, field->name_bytes);
        const char *error = pack_argument(to, field->value, &request->words[at]);
        if (error)
            return error;
    }
    return NULL;
}
