/* Fails a handler that builds a message and never sends it.
 *
 *     Account.deposit(5)  # This looks like a call, but only builds a message.
 *
 * Such a line would silently do nothing. So each message that is built during a transaction is listed, and is taken
 * off the list when it is passed to the context. A handler or a guard fails if any is left when it returns. The
 * context words the error.
 *
 * A nested call's messages become its caller's if it succeeds, since it may have returned them. If it fails, they
 * are forgotten.
 */
#include "transaction_steps.h"

static void release_unsent(const struct unsent_message *unsent)
{
    Py_DECREF(unsent->message);
    Py_XDECREF(unsent->code);
}

static void remove_unsent(struct transaction *self, size_t at)
{
    struct unsent_message removed = self->unsent[at];
    self->unsent_count--;
    for (; at < self->unsent_count; at++)
        self->unsent[at] = self->unsent[at + 1];
    release_unsent(&removed);
}

void note_built(struct transaction *self, PyObject *message, int notes_line)
{
    PyFrameObject *frame = notes_line ? PyEval_GetFrame() : NULL;
    if (self->unsent_count == UNSENT_MAX)
        return;
    struct unsent_message *unsent = &self->unsent[self->unsent_count++];
    unsent->message = Py_NewRef(message);
    unsent->code = frame ? (PyObject *)PyFrame_GetCode(frame) : NULL;
    unsent->line = frame ? PyFrame_GetLineNumber(frame) : 0;
    unsent->call_depth = self->call_depth;
}

void note_sent(struct transaction *self, PyObject *const *arguments, Py_ssize_t count)
{
    for (Py_ssize_t argument = count - 1; argument >= 0; argument--)
        for (size_t at = self->unsent_count; at-- > 0;)
            if (self->unsent[at].message == arguments[argument]) {
                remove_unsent(self, at);
                break;
            }
}

void pass_on_unsent(struct transaction *self, int has_failed)
{
    for (size_t at = self->unsent_count; at-- > 0 && self->unsent[at].call_depth > self->call_depth;) {
        if (has_failed)
            remove_unsent(self, at);
        else
            self->unsent[at].call_depth = self->call_depth;
    }
}

void forget_unsent(struct transaction *self)
{
    while (self->unsent_count)
        remove_unsent(self, self->unsent_count - 1);
}

PyObject *refuse_unsent(struct transaction *self, PyObject *new_reply)
{
    const struct unsent_message *first = &self->unsent[0];
    PyObject *code = first->code ? first->code : Py_None;
    Py_XDECREF(PyObject_CallMethod(self->context, "_refuse_unsent", "OOi", first->message, code, first->line)); /* it raises */
    Py_DECREF(new_reply);
    return NULL;
}

static PyObject *note_sent_from_python(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (active_log)
        note_sent(active_transaction(), arguments, count);
    Py_RETURN_NONE;
}

static PyObject *if_all_sent(PyObject *module, PyObject *reply)
{
    (void)module;
    struct transaction *self = active_transaction();
    if (!self)
        return NULL;
    return self->unsent_count ? refuse_unsent(self, Py_NewRef(reply)) : Py_NewRef(reply);
}

int add_unsent_messages(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"note_sent", (PyCFunction)(void (*)(void))note_sent_from_python, METH_FASTCALL, "(*messages): the context has them."},
        {"if_all_sent", if_all_sent, METH_O, "(reply): return it, or raise if the running code has dropped a message."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
