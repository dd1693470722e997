/* shm_functions: checks that the C of runtime/ and of shm/ come from the same build, by the size of
 * the table through which one calls the other. See shm_functions.h. */
#include "shm_functions.h"

int shm_table_fits(const struct shm_calls *calls)
{
    return calls->table_bytes == sizeof *calls;
}
