// Stands in for a header that glibc 2.26 has removed. The headers of PostgreSQL include it if the server was built on an
// older system, as that of conda-forge is. The compiler looks into this folder last.
#include <locale.h>
