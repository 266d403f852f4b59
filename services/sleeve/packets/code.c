#include "code.h"

#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

static int release_code(struct dl_phdr_info *library, size_t size, void *function)
{
	(void)size;
	for (const ElfW(Phdr) *part = library->dlpi_phdr; part < library->dlpi_phdr + library->dlpi_phnum; part++) {
		uintptr_t start = library->dlpi_addr + part->p_vaddr, before = start % (uintptr_t)getpagesize();
		if (part->p_type == PT_LOAD && !(part->p_flags & PF_W) && (uintptr_t)function - start < part->p_memsz)
			madvise((void *)(start - before), before + part->p_memsz, MADV_DONTNEED);
	}
	return 0;
}

void code_release(void *function)
{
	dl_iterate_phdr(release_code, function);
}
