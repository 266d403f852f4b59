#include "offer.h"

#include <arpa/inet.h>
#ifdef __aarch64__
#include <sys/auxv.h>
#endif

static bool is_loopback(const union address *address)
{
	if (address->any.sa_family == AF_INET)
		return ntohl(address->v4.sin_addr.s_addr) >> 24 == 127;
	return address->any.sa_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&address->v6.sin6_addr) &&
	       address->v6.sin6_addr.s6_addr[12] == 127;
}

uint8_t offer_for(const union address *address)
{
#ifdef __x86_64__
	bool has_aes = __builtin_cpu_supports("aes") && __builtin_cpu_supports("pclmul");
#elif defined __aarch64__
	bool has_aes = !(~getauxval(AT_HWCAP) & (HWCAP_AES | HWCAP_PMULL));
#else
	bool has_aes = false;
#endif
	/* A path over TCP begins on the loopback device. */
	return has_aes ? OFFER_AES | (is_loopback(address) ? OFFER_UNITS : 0) : 0;
}

void offer_write(uint8_t *text, int length, int padded, uint8_t offer)
{
	if (padded > length)
		text[padded - 1] = offer;
}

void offer_read(const uint8_t *text, int length, int padded, uint8_t *offer)
{
	if (padded > length)
		*offer = text[padded - 1];
}
