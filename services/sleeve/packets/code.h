/* Much code of a library runs only at its start. */
#pragma once

/* Unmaps the code of the library that has this function. It stays in the page cache, and the kernel maps again what is used later. */
void code_release(void *function);
