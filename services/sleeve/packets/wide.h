/* ChaCha20-Poly1305 for processors with AVX-512, from the library intel-ipsec-mb. For a packet it takes 60 % of the time of
 * libcrypto. Other processors use libcrypto (cipher.c). The results are the same. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

/* Encrypts or decrypts the text in its place, and computes the tag of 16 bytes. Any thread may call it.
 * False: this processor lacks the instructions, and nothing has changed. */
bool wide_chacha(bool encrypts, const uint8_t key[32], const uint8_t nonce[12], uint8_t *text, int length, uint8_t *tag);
