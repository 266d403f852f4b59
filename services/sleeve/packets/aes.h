/* AES-256-OCB (RFC 7253) from libgcrypt. It uses the vector instructions for AES, also on processors without AVX-512. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

/* Whether the processor has instructions for AES, and the library has this cipher. */
bool aes_is_fast(void);

/* Each thread has its own. NULL if the library refuses the cipher. */
struct aes *aes_new(void);
void aes_free(struct aes *aes);

/* Replaces the last key. */
void aes_set_key(struct aes *aes, const uint8_t key[32]);

/* Encrypts or decrypts `source` into `text`, which may be the same. The tag of 16 bytes is behind the encrypted bytes.
 * False if the tag does not fit. */
bool aes_transform(struct aes *aes, bool encrypts, const uint8_t nonce[12], const uint8_t *source, uint8_t *text, int length);
