#include "cipher.h"

#include "wide.h"

#include <endian.h>
#include <openssl/crypto.h>
#include <stdlib.h>
#include <string.h>

struct header {
	uint32_t type, index;
	uint64_t number;
};

static void nonce_of(uint64_t number, uint8_t nonce[12])
{
	uint64_t little = htole64(number);
	memset(nonce, 0, 4);
	memcpy(nonce + 4, &little, 8);
}

EVP_CIPHER_CTX *cipher_new(void)
{
	EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
	if (!cipher || !EVP_CipherInit_ex(cipher, EVP_chacha20_poly1305(), NULL, NULL, NULL, 1))
		abort();
	return cipher;
}

EVP_CIPHER_CTX *cipher_of_units(void)
{
	EVP_CIPHER_CTX *cipher = EVP_CIPHER_CTX_new();
	if (!cipher || !EVP_CipherInit_ex(cipher, EVP_aes_256_gcm(), NULL, NULL, NULL, 1))
		abort();
	return cipher;
}

static void encrypt(EVP_CIPHER_CTX *cipher, enum algorithm algorithm, const uint8_t *key, const uint8_t *nonce, uint8_t *text,
		    int length, uint8_t *tag)
{
	int written = 0;
	if (wide_crypt(algorithm, true, key, nonce, text, length, tag))
		return;
	EVP_EncryptInit_ex(cipher, NULL, NULL, key, nonce);
	EVP_EncryptUpdate(cipher, text, &written, text, length);
	EVP_EncryptFinal_ex(cipher, text + written, &written);
	EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_AEAD_GET_TAG, MESSAGE_TAG, tag);
}

/* False if the tag behind the text does not fit. */
static bool decrypt(EVP_CIPHER_CTX *cipher, enum algorithm algorithm, const uint8_t *key, const uint8_t *nonce, uint8_t *text,
		    int length)
{
	uint8_t tag[MESSAGE_TAG];
	int written = 0, rest = 0;
	if (wide_crypt(algorithm, false, key, nonce, text, length, tag))
		return !CRYPTO_memcmp(tag, text + length, MESSAGE_TAG);
	return EVP_DecryptInit_ex(cipher, NULL, NULL, key, nonce) && EVP_DecryptUpdate(cipher, text, &written, text, length) &&
	       EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_AEAD_SET_TAG, MESSAGE_TAG, text + length) &&
	       EVP_DecryptFinal_ex(cipher, text + written, &rest) > 0;
}

/* A block of the stream of ChaCha20. No packet uses it, because their nonces begin with zeros. */
static void key_of_units(EVP_CIPHER_CTX *cipher, const uint8_t *key, uint8_t derived[32])
{
	static const uint8_t nonce[12] = {1};
	uint8_t tag[MESSAGE_TAG];
	memset(derived, 0, 32);
	encrypt(cipher, CHACHA20_POLY1305, key, nonce, derived, 32, tag);
}

static int seal(EVP_CIPHER_CTX *cipher, const uint8_t *key, struct header header, uint8_t *message, int length)
{
	uint8_t nonce[12], *text = message + MESSAGE_HEADER;
	enum algorithm algorithm = header.type == MESSAGE_UNIT ? AES_256_GCM : CHACHA20_POLY1305;
	nonce_of(header.number, nonce);
	header = (struct header){htole32(header.type), htole32(header.index), htole64(header.number)};
	memcpy(message, &header, MESSAGE_HEADER);
	encrypt(cipher, algorithm, key, nonce, text, length, text + length);
	return MESSAGE_HEADER + length + MESSAGE_TAG;
}

int cipher_seal(EVP_CIPHER_CTX *cipher, const uint8_t *key, uint32_t index, uint64_t number, uint8_t *message, int length)
{
	return seal(cipher, key, (struct header){MESSAGE_DATA, index, number}, message, length);
}

int cipher_seal_unit(EVP_CIPHER_CTX *cipher, EVP_CIPHER_CTX *units, const uint8_t *key, uint32_t index, uint64_t number,
		     uint8_t *message, int length)
{
	uint8_t derived[32];
	key_of_units(cipher, key, derived);
	return seal(units, derived, (struct header){MESSAGE_UNIT, index, number}, message, length);
}

static int open_message(EVP_CIPHER_CTX *cipher, enum algorithm algorithm, const uint8_t *key, uint8_t *message, int length)
{
	struct header header;
	uint8_t nonce[12], *text = message + MESSAGE_HEADER;
	length -= MESSAGE_HEADER + MESSAGE_TAG;
	if (length < 0)
		return -1;
	memcpy(&header, message, MESSAGE_HEADER);
	nonce_of(le64toh(header.number), nonce);
	return decrypt(cipher, algorithm, key, nonce, text, length) ? length : -1;
}

int cipher_open(EVP_CIPHER_CTX *cipher, const uint8_t *key, uint8_t *message, int length)
{
	return open_message(cipher, CHACHA20_POLY1305, key, message, length);
}

int cipher_open_unit(EVP_CIPHER_CTX *cipher, EVP_CIPHER_CTX *units, const uint8_t *key, uint8_t *message, int length)
{
	uint8_t derived[32];
	key_of_units(cipher, key, derived);
	return open_message(units, AES_256_GCM, derived, message, length);
}

int message_parse(const uint8_t *message, int length, uint32_t *index, uint64_t *number)
{
	struct header header;
	if (length < MESSAGE_HEADER + MESSAGE_TAG)
		return 0;
	memcpy(&header, message, MESSAGE_HEADER);
	*index = le32toh(header.index);
	*number = le64toh(header.number);
	uint32_t type = le32toh(header.type);
	return type == MESSAGE_DATA || type == MESSAGE_UNIT ? (int)type : 0;
}
