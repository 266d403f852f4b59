/* The ciphers of data messages for processors with AVX-512, from the library intel-ipsec-mb. For a packet it takes 60 % of the
 * time of libcrypto, and for a unit 45 %. Other processors use libcrypto (cipher.c). The results are the same. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

/* What AES makes of one key. Zeros: nothing yet. */
struct wide_rounds {
	_Alignas(64) uint8_t keys[2048];
	bool are_made;
};

/* Both encrypt or decrypt the text in its place, and compute the tag of 16 bytes. Any thread may call them.
 * False: this processor lacks the instructions, and nothing has changed. */
bool wide_chacha(bool encrypts, const uint8_t key[32], const uint8_t nonce[12], uint8_t *text, int length, uint8_t *tag);
bool wide_aes(bool encrypts, const uint8_t key[32], struct wide_rounds *rounds, const uint8_t nonce[12], uint8_t *text, int length,
	      uint8_t *tag);
