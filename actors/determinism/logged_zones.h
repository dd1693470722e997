/* Makes every ZoneInfo use the time zone rules that the log has recorded, since the tz databases of two replicas may
 * differ; see logged_zones.py. */
#pragma once
#include <Python.h>

int add_logged_zones(PyObject *module);
