#include "wide.h"

#include "code.h"

#ifdef __x86_64__
#include <intel-ipsec-mb.h>

enum { TAG = 16 };

/* These have no state. So all threads share them, and the 200 KB of the library's manager are not needed. */
static struct {
	chacha_poly_init_t begin;
	chacha_poly_enc_dec_update_t encrypt, decrypt;
	chacha_poly_finalize_t end;
} functions;

__attribute__((constructor)) static void find_functions(void)
{
	/* The library asks only the processor. This also asks whether the kernel has turned AVX-512 on. */
	__builtin_cpu_init();
	if (!__builtin_cpu_supports("avx512f"))
		return;
	IMB_MGR *manager = alloc_mb_mgr(0);
	if (!manager)
		return;
	if ((manager->features & IMB_CPUFLAGS_AVX512) == IMB_CPUFLAGS_AVX512) {
		init_mb_mgr_avx512(manager);
		if (!imb_get_errno(manager)) {
			functions.begin = manager->chacha20_poly1305_init;
			functions.encrypt = manager->chacha20_poly1305_enc_update;
			functions.decrypt = manager->chacha20_poly1305_dec_update;
			functions.end = manager->chacha20_poly1305_finalize;
		}
	}
	free_mb_mgr(manager);
	/* The library tests all its ciphers at the start, and that maps 3 MB of its code. */
	code_release((void *)functions.begin);
}

bool wide_chacha(bool encrypts, const uint8_t key[32], const uint8_t nonce[12], uint8_t *text, int length, uint8_t *tag)
{
	if (!functions.begin)
		return false;
	struct chacha20_poly1305_context_data context;
	functions.begin(key, &context, nonce, text, 0);
	(encrypts ? functions.encrypt : functions.decrypt)(key, &context, text, text, (uint64_t)length);
	functions.end(&context, tag, TAG);
	return true;
}
#else
#pragma GCC diagnostic ignored "-Wunused-parameter"
bool wide_chacha(bool encrypts, const uint8_t key[32], const uint8_t nonce[12], uint8_t *text, int length, uint8_t *tag)
{
	return false;
}
#endif
