#include "cipher.h"

#include "aes.h"
#include "wide.h"

#include <endian.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>

enum { KEY = 32, NONCE = 12 };

struct cipher {
	EVP_CIPHER_CTX *chacha;
	struct aes *aes;
	/* What the key of `aes` was made of. */
	struct {
		uint32_t type; /* MESSAGE_NONE: there is no key */
		uint8_t of_session[KEY];
	} last;
};

struct cipher *cipher_new(void)
{
	struct cipher *cipher = malloc(sizeof *cipher);
	if (!cipher)
		abort();
	*cipher = (struct cipher){.chacha = EVP_CIPHER_CTX_new(), .aes = aes_new()};
	if (!cipher->chacha || !EVP_CipherInit_ex(cipher->chacha, EVP_chacha20_poly1305(), NULL, NULL, NULL, 1))
		abort();
	/* This process may have offered AES already. */
	if (!cipher->aes && aes_is_fast())
		abort();
	return cipher;
}

void cipher_forget(struct cipher *cipher)
{
	if (cipher->last.type == MESSAGE_NONE)
		return;
	OPENSSL_cleanse(&cipher->last, sizeof cipher->last);
	aes_set_key(cipher->aes, (const uint8_t[KEY]){0});
}

void cipher_free(struct cipher *cipher)
{
	cipher_forget(cipher);
	EVP_CIPHER_CTX_free(cipher->chacha);
	aes_free(cipher->aes);
	free(cipher);
}

/* The tag is behind the text. False if it does not fit. */
static bool by_libcrypto(EVP_CIPHER_CTX *context, bool encrypts, const uint8_t *key, const uint8_t *nonce, uint8_t *text, int length)
{
	int written = 0, rest = 0;
	return EVP_CipherInit_ex(context, NULL, NULL, key, nonce, encrypts) && EVP_CipherUpdate(context, text, &written, text, length) &&
	       (encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, MESSAGE_TAG, text + length)) &&
	       EVP_CipherFinal_ex(context, text + written, &rest) > 0 &&
	       (!encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, MESSAGE_TAG, text + length));
}

static bool by_chacha(struct cipher *cipher, bool encrypts, const uint8_t *key, const uint8_t *nonce, uint8_t *text, int length)
{
	uint8_t tag[MESSAGE_TAG];
	if (wide_chacha(encrypts, key, nonce, text, length, encrypts ? text + length : tag))
		return encrypts || !CRYPTO_memcmp(tag, text + length, MESSAGE_TAG);
	return by_libcrypto(cipher->chacha, encrypts, key, nonce, text, length);
}

/* In constant time, as CRYPTO_memcmp, which takes one byte after the other. */
static bool is_same_key(const uint8_t *a, const uint8_t *b)
{
	uint8_t difference = 0;
	for (int at = 0; at < KEY; at++)
		difference |= a[at] ^ b[at];
	return !difference;
}

/* The key for AES is a block of the stream of ChaCha20. No packet uses it, because their nonces begin with zeros. The tag
 * does not cover the type of a message, so each type has a key of its own. */
static void derive(struct cipher *cipher, uint32_t type, const uint8_t *key)
{
	if (cipher->last.type == type && is_same_key(cipher->last.of_session, key))
		return;
	const uint8_t nonce[NONCE] = {(uint8_t)type};
	uint8_t block[KEY + MESSAGE_TAG] = {0};
	if (!by_chacha(cipher, true, key, nonce, block, KEY))
		abort();
	cipher->last.type = type;
	memcpy(cipher->last.of_session, key, KEY);
	aes_set_key(cipher->aes, block);
	explicit_bzero(block, sizeof block);
}

static bool transform(struct cipher *cipher, bool encrypts, const uint8_t *key, struct message_header header, const uint8_t *source,
		      uint8_t *text, int length)
{
	uint8_t nonce[NONCE] = {0};
	uint64_t little = htole64(header.number);
	memcpy(nonce + NONCE - sizeof little, &little, sizeof little);
	if (header.type == MESSAGE_DATA) {
		if (source != text)
			memcpy(text, source, (size_t)length + (encrypts ? 0 : MESSAGE_TAG));
		return by_chacha(cipher, encrypts, key, nonce, text, length);
	}
	if (!cipher->aes)
		return false;
	derive(cipher, header.type, key);
	return aes_transform(cipher->aes, encrypts, nonce, source, text, length);
}

int cipher_seal(struct cipher *cipher, const uint8_t *key, struct message_header header, uint8_t *message, int length)
{
	return cipher_seal_from(cipher, key, header, message + MESSAGE_HEADER, message, length);
}

int cipher_seal_from(struct cipher *cipher, const uint8_t *key, struct message_header header, const uint8_t *text, uint8_t *message,
		     int length)
{
	const struct message_header little = {htole32(header.type), htole32(header.index), htole64(header.number)};
	memcpy(message, &little, MESSAGE_HEADER);
	/* The text would leave in the clear. */
	if (!transform(cipher, true, key, header, text, message + MESSAGE_HEADER, length))
		abort();
	return MESSAGE_HEADER + length + MESSAGE_TAG;
}

int cipher_open(struct cipher *cipher, const uint8_t *key, const uint8_t *message, int length, uint8_t *text)
{
	struct message_header header = message_parse(message, length);
	length -= MESSAGE_HEADER + MESSAGE_TAG;
	return header.type != MESSAGE_NONE && transform(cipher, false, key, header, message + MESSAGE_HEADER, text, length) ? length : -1;
}

struct message_header message_parse(const uint8_t *message, int length)
{
	struct message_header little;
	if (length < MESSAGE_HEADER + MESSAGE_TAG)
		return (struct message_header){0};
	memcpy(&little, message, MESSAGE_HEADER);
	uint32_t type = le32toh(little.type);
	bool is_known = type == MESSAGE_DATA || type == MESSAGE_UNIT || type == MESSAGE_AES;
	return (struct message_header){is_known ? type : MESSAGE_NONE, le32toh(little.index), le64toh(little.number)};
}
