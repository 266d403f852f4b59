#include "aes.h"

#include <gcrypt.h>
#ifdef __aarch64__
#include <sys/auxv.h>
#endif

enum { KEY = 32, NONCE = 12, TAG = 16 };

static bool is_fast;

static bool has_instructions(void)
{
#ifdef __x86_64__
	__builtin_cpu_init();
	return __builtin_cpu_supports("aes");
#elif defined __aarch64__
	return getauxval(AT_HWCAP) & HWCAP_AES;
#else
	return false;
#endif
}

/* The library must be set up before a second thread uses it. */
__attribute__((constructor)) static void set_up(void)
{
	gcry_check_version(NULL);
	gcry_control(GCRYCTL_DISABLE_SECMEM, 0);
	gcry_control(GCRYCTL_INITIALIZATION_FINISHED, 0);
	struct aes *aes = aes_new();
	is_fast = aes && has_instructions();
	aes_free(aes);
}

bool aes_is_fast(void)
{
	return is_fast;
}

struct aes *aes_new(void)
{
	gcry_cipher_hd_t handle;
	return gcry_cipher_open(&handle, GCRY_CIPHER_AES256, GCRY_CIPHER_MODE_OCB, 0) ? NULL : (struct aes *)handle;
}

void aes_free(struct aes *aes)
{
	gcry_cipher_close((gcry_cipher_hd_t)aes);
}

void aes_set_key(struct aes *aes, const uint8_t key[KEY])
{
	/* The next text would get the last key. */
	if (gcry_cipher_setkey((gcry_cipher_hd_t)aes, key, KEY))
		abort();
}

bool aes_transform(struct aes *aes, bool encrypts, const uint8_t nonce[NONCE], const uint8_t *source, uint8_t *text, int length)
{
	gcry_cipher_hd_t handle = (gcry_cipher_hd_t)aes;
	if (gcry_cipher_setiv(handle, nonce, NONCE) || gcry_cipher_final(handle))
		return false;
	if (encrypts)
		return !gcry_cipher_encrypt(handle, text, (size_t)length, source, (size_t)length) && !gcry_cipher_gettag(handle, text + length, TAG);
	return !gcry_cipher_decrypt(handle, text, (size_t)length, source, (size_t)length) && !gcry_cipher_checktag(handle, source + length, TAG);
}
