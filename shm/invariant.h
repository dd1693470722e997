/* INVARIANT(condition) states what only a bug in leftfold can make false. All packages' C uses it.
 *
 * The builds for the sanitizers and the fuzzers check it: they report a broken invariant where the
 * sanitizers report, and abort. In other builds the condition is compiled, but never evaluated,
 * whatever NDEBUG says. So it must have no side effects.
 *
 * Never use it for what a user, a file or another process has supplied, including the words in
 * shared memory. Those need a check that returns an error.
 */
#ifndef CFFI_CDEF
#pragma once

/* The inner directives are indented, since cffi's part of a header resumes at the first #endif. */
#  if defined(LEFTFOLD_SANITIZED) || defined(__SANITIZE_ADDRESS__)
#    include <sanitizer/common_interface_defs.h>
#    include <stdlib.h>

static inline void report_broken_invariant(const char *message) {
    __sanitizer_print_stack_trace();
    __sanitizer_report_error_summary(message);
    abort();
}

#    define INVARIANT(condition) \
        ((condition) ? (void)0 : report_broken_invariant("broken invariant of " __FILE__ ": " #condition))
#  else
#    define INVARIANT(condition) ((void)(0 && (condition)))
#  endif
#endif
