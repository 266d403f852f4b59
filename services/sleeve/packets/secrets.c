/* The ciphers of the handshake, for Python (ciphers.py). They come from libcrypto, as that of the packets does.
 * All functions return 1, or 0 if the input is forged. */
#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <string.h>

enum { KEY = 32, TAG = 16 };

/* X25519 (RFC 7748). */
int secrets_public_key(const uint8_t *private_key, uint8_t *public_key)
{
	size_t length = KEY;
	EVP_PKEY *own = EVP_PKEY_new_raw_private_key(EVP_PKEY_X25519, NULL, private_key, KEY);
	int is_good = own && EVP_PKEY_get_raw_public_key(own, public_key, &length) == 1;
	EVP_PKEY_free(own);
	return is_good;
}

/* `private_key` may be NULL. libcrypto would compute a missing public key, and that takes longer than an agreement. */
static EVP_PKEY *imported(EVP_PKEY_CTX *importer, const uint8_t *private_key, const uint8_t *public_key)
{
	OSSL_PARAM parts[] = {
		OSSL_PARAM_construct_octet_string(OSSL_PKEY_PARAM_PRIV_KEY, (void *)private_key, KEY),
		OSSL_PARAM_construct_octet_string(OSSL_PKEY_PARAM_PUB_KEY, (void *)public_key, KEY),
		OSSL_PARAM_construct_end(),
	};
	EVP_PKEY *key = NULL;
	EVP_PKEY_fromdata(importer, &key, private_key ? EVP_PKEY_KEYPAIR : EVP_PKEY_PUBLIC_KEY, private_key ? parts : parts + 1);
	return key;
}

int secrets_agree(const uint8_t *private_key, const uint8_t *own_public_key, const uint8_t *public_key, uint8_t *secret)
{
	size_t length = KEY;
	EVP_PKEY_CTX *importer = EVP_PKEY_CTX_new_from_name(NULL, "X25519", NULL);
	int can_import = importer && EVP_PKEY_fromdata_init(importer) == 1;
	EVP_PKEY *own = can_import ? imported(importer, private_key, own_public_key) : NULL;
	EVP_PKEY *other = can_import ? imported(importer, NULL, public_key) : NULL;
	EVP_PKEY_CTX *context = own ? EVP_PKEY_CTX_new(own, NULL) : NULL;
	/* The last step fails if the secret is zero. */
	int is_good = other && context && EVP_PKEY_derive_init(context) == 1 && EVP_PKEY_derive_set_peer(context, other) == 1 &&
		      EVP_PKEY_derive(context, secret, &length) == 1;
	EVP_PKEY_CTX_free(context);
	EVP_PKEY_CTX_free(importer);
	EVP_PKEY_free(other);
	EVP_PKEY_free(own);
	return is_good;
}

/* ChaCha20-Poly1305 (RFC 8439), with a nonce of 12 bytes. `sealed` has room for the tag behind the text. */
int secrets_seal(const uint8_t *key, const uint8_t *nonce, const uint8_t *plain, int length, const uint8_t *associated,
		 int associated_length, uint8_t *sealed)
{
	int written = 0, rest = 0;
	EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
	int is_good = EVP_EncryptInit_ex(cipher, EVP_chacha20_poly1305(), NULL, key, nonce) &&
		      EVP_EncryptUpdate(cipher, NULL, &written, associated, associated_length) &&
		      EVP_EncryptUpdate(cipher, sealed, &written, plain, length) &&
		      EVP_EncryptFinal_ex(cipher, sealed + length, &rest) &&
		      EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_AEAD_GET_TAG, TAG, sealed + length);
	EVP_CIPHER_CTX_free(cipher);
	return is_good;
}

int secrets_open(const uint8_t *key, const uint8_t *nonce, const uint8_t *sealed, int length, const uint8_t *associated,
		 int associated_length, uint8_t *plain)
{
	int written = 0, rest = 0;
	uint8_t tag[TAG];
	if (length < TAG)
		return 0;
	length -= TAG;
	memcpy(tag, sealed + length, TAG);
	EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
	int is_good = EVP_DecryptInit_ex(cipher, EVP_chacha20_poly1305(), NULL, key, nonce) &&
		      EVP_DecryptUpdate(cipher, NULL, &written, associated, associated_length) &&
		      EVP_DecryptUpdate(cipher, plain, &written, sealed, length) &&
		      EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_AEAD_SET_TAG, TAG, tag) &&
		      EVP_DecryptFinal_ex(cipher, plain + length, &rest) > 0;
	EVP_CIPHER_CTX_free(cipher);
	return is_good;
}

/* The first 64 bytes of the stream of ChaCha20. `start`: counter and nonce, together 16 bytes. */
int secrets_stream(const uint8_t *key, const uint8_t *start, uint8_t *stream)
{
	int written = 0;
	uint8_t zeros[64] = {0};
	EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
	int is_good = EVP_EncryptInit_ex(cipher, EVP_chacha20(), NULL, key, start) &&
		      EVP_EncryptUpdate(cipher, stream, &written, zeros, sizeof zeros);
	EVP_CIPHER_CTX_free(cipher);
	return is_good;
}
