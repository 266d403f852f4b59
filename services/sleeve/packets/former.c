#include "former.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>

bool former_open(uint32_t type, const uint8_t *key, const uint8_t nonce[12], const uint8_t *sealed, int length, uint8_t *text)
{
	/* The AES key is the start of block 1 of ChaCha20, with the type as the nonce. */
	const uint8_t start[16] = {1, 0, 0, 0, (uint8_t)type};
	uint8_t derived[32] = {0};
	int written = 0, rest = 0;
	EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
	bool is_good = context && EVP_EncryptInit_ex(context, EVP_chacha20(), NULL, key, start) &&
		       EVP_EncryptUpdate(context, derived, &written, derived, sizeof derived) && EVP_CIPHER_CTX_reset(context) &&
		       EVP_DecryptInit_ex(context, EVP_aes_256_ocb(), NULL, derived, nonce) &&
		       EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, MESSAGE_TAG, (void *)(sealed + length)) > 0 &&
		       EVP_DecryptUpdate(context, text, &written, sealed, length) && EVP_DecryptFinal_ex(context, text + written, &rest) > 0;
	EVP_CIPHER_CTX_free(context);
	OPENSSL_cleanse(derived, sizeof derived);
	return is_good;
}
