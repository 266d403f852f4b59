#include "cipher.h"

#include <endian.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>

enum { NONCE = 12, NUMBER = 8 };

struct cipher *cipher_new(void)
{
	EVP_CIPHER_CTX *context = EVP_CIPHER_CTX_new();
	if (!context || !EVP_CipherInit_ex(context, EVP_chacha20_poly1305(), NULL, NULL, NULL, 1))
		abort();
	return (struct cipher *)context;
}

void cipher_free(struct cipher *cipher)
{
	EVP_CIPHER_CTX_free((EVP_CIPHER_CTX *)cipher);
}

/* Zeros, and the number at the end of the header. */
static void read_nonce(const uint8_t *message, uint8_t nonce[NONCE])
{
	memset(nonce, 0, NONCE - NUMBER);
	memcpy(nonce + NONCE - NUMBER, message + MESSAGE_HEADER - NUMBER, NUMBER);
}

int cipher_seal(struct cipher *cipher, const uint8_t *key, uint32_t index, uint64_t number, uint8_t *message, int length)
{
	EVP_CIPHER_CTX *context = (EVP_CIPHER_CTX *)cipher;
	const struct message_header little = {htole32(MESSAGE_DATA), htole32(index), htole64(number)};
	uint8_t nonce[NONCE], *text = message + MESSAGE_HEADER;
	int written = 0, rest = 0;
	memcpy(message, &little, MESSAGE_HEADER);
	read_nonce(message, nonce);
	bool is_sealed = EVP_EncryptInit_ex(context, NULL, NULL, key, nonce) && EVP_EncryptUpdate(context, text, &written, text, length) &&
			 EVP_EncryptFinal_ex(context, text + written, &rest) > 0 &&
			 EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, MESSAGE_TAG, text + length) > 0;
	/* The text would leave in the clear. */
	if (!is_sealed)
		abort();
	return MESSAGE_HEADER + length + MESSAGE_TAG;
}

int cipher_open(struct cipher *cipher, const uint8_t *key, const uint8_t *message, int length, uint8_t *text)
{
	EVP_CIPHER_CTX *context = (EVP_CIPHER_CTX *)cipher;
	if (message_parse(message, length).type == MESSAGE_NONE)
		return -1;
	const uint8_t *sealed = message + MESSAGE_HEADER;
	uint8_t nonce[NONCE];
	int written = 0, rest = 0;
	length -= MESSAGE_HEADER + MESSAGE_TAG;
	read_nonce(message, nonce);
	bool is_good = EVP_DecryptInit_ex(context, NULL, NULL, key, nonce) && EVP_DecryptUpdate(context, text, &written, sealed, length) &&
		       EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, MESSAGE_TAG, (void *)(sealed + length)) > 0 &&
		       EVP_DecryptFinal_ex(context, text + written, &rest) > 0;
	return is_good ? length : -1;
}

struct message_header message_parse(const uint8_t *message, int length)
{
	struct message_header little;
	if (length < MESSAGE_HEADER + MESSAGE_TAG)
		return (struct message_header){0};
	memcpy(&little, message, MESSAGE_HEADER);
	uint32_t type = le32toh(little.type) == MESSAGE_DATA ? MESSAGE_DATA : MESSAGE_NONE;
	return (struct message_header){type, le32toh(little.index), le64toh(little.number)};
}
