#include "device.h"

#include "cipher.h"

#include <openssl/crypto.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <time.h>

int64_t device_now(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000000000ll + now.tv_nsec;
}

size_t device_memory(void)
{
	return sizeof(struct table);
}

/* `memory`: device_memory() bytes, all zero or those of an earlier process. */
struct device *device_new(void *memory, int tun, int udp, int events, double epoch)
{
	struct device *device = calloc(1, sizeof *device);
	if (!device)
		abort();
	*device = (struct device){.table = memory, .tun = tun, .udp = udp, .events = events};
	pthread_rwlock_init(&device->lock, NULL);
	struct table *table = memory;
	if (table->version != TABLE_VERSION) {
		if (table->version)
			memset(table, 0, offsetof(struct table, waiting.lists));
		table->epoch = epoch;
		table->version = TABLE_VERSION;
	}
	waiting_open(&table->waiting);
	return device;
}

void device_set(struct device *device, uint32_t mtu, const uint8_t *hosts, uint32_t count)
{
	pthread_rwlock_wrlock(&device->lock);
	device->table->mtu = mtu;
	device->table->host_count = count < HOSTS ? count : HOSTS;
	memcpy(device->table->hosts, hosts, device->table->host_count * 16);
	pthread_rwlock_unlock(&device->lock);
}

/* The key that the router gave to this or an earlier process; zeros: none yet. */
void device_private_key(const struct device *device, uint8_t *key)
{
	memcpy(key, device->table->private_key, KEY);
}

void device_set_private_key(struct device *device, const uint8_t *key)
{
	memcpy(device->table->private_key, key, KEY);
}

/* The key of the codes in handshakes with this node. Messages with others are dropped. */
void device_expect(struct device *device, const uint8_t *codes)
{
	pthread_rwlock_wrlock(&device->lock);
	memcpy(device->codes, codes, KEY);
	pthread_rwlock_unlock(&device->lock);
}

double device_epoch(const struct device *device)
{
	return device->table->epoch;
}

bool device_tell(const struct device *device, const struct event *event, const void *content, size_t length)
{
	struct iovec parts[] = {{(void *)event, sizeof *event}, {(void *)content, length}};
	const struct msghdr message = {.msg_iov = parts, .msg_iovlen = 2};
	return sendmsg(device->events, &message, MSG_DONTWAIT | MSG_NOSIGNAL) >= 0;
}

void device_set_ranges(struct device *device, const struct range *ranges, uint32_t count)
{
	pthread_rwlock_wrlock(&device->lock);
	device->table->range_count = count < RANGES ? count : RANGES;
	memcpy(device->table->ranges, ranges, device->table->range_count * sizeof *ranges);
	pthread_rwlock_unlock(&device->lock);
}

/* Places of peers from this one on were never used. */
uint32_t device_peers_end(const struct device *device)
{
	return device->table->peers_end;
}

/* The key that this or an earlier process gave to a place. Zeros: the place is free. */
void device_key(const struct device *device, uint32_t peer, uint8_t *key)
{
	memcpy(key, device->table->peers[peer].key, KEY);
}

/* The timestamp of the last handshake that the peer began. */
void device_greeted(const struct device *device, uint32_t peer, uint8_t *timestamp)
{
	memcpy(timestamp, device->table->peers[peer].greeted, TIMESTAMP);
}

void device_greet(struct device *device, uint32_t peer, const uint8_t *timestamp)
{
	memcpy(device->table->peers[peer].greeted, timestamp, TIMESTAMP);
}

/* Gives a place to a new peer. */
void device_set_peer(struct device *device, uint32_t peer, const uint8_t *key)
{
	pthread_rwlock_wrlock(&device->lock);
	if (peer >= device->table->peers_end)
		device->table->peers_end = peer + 1;
	device_discard(device, peer);
	device->table->peers[peer] = (struct peer){.session = NONE};
	memcpy(device->table->peers[peer].key, key, KEY);
	pthread_rwlock_unlock(&device->lock);
}

void device_locate(struct device *device, uint32_t peer, const void *address, uint32_t length)
{
	pthread_rwlock_wrlock(&device->lock);
	memcpy(&device->table->peers[peer].address, address, length);
	pthread_rwlock_unlock(&device->lock);
}

/* Copies the current addresses of all peers up to `count`. */
void device_addresses(struct device *device, union address *addresses, uint32_t count)
{
	pthread_rwlock_rdlock(&device->lock);
	for (uint32_t peer = 0; peer < count; peer++)
		addresses[peer] = device->table->peers[peer].address;
	pthread_rwlock_unlock(&device->lock);
}

/* Writes one byte for each peer up to `count`: whether the headers of VXLAN to it are still unknown. */
void device_lacks_headers(struct device *device, bool *lacks, uint32_t count)
{
	pthread_rwlock_rdlock(&device->lock);
	for (uint32_t peer = 0; peer < count; peer++)
		lacks[peer] = !device->table->peers[peer].envelope[0];
	pthread_rwlock_unlock(&device->lock);
}

void device_open(struct device *device, uint32_t peer, uint32_t index, uint32_t remote, int64_t born, int is_initiator,
		 const uint8_t *sending, const uint8_t *receiving)
{
	pthread_rwlock_wrlock(&device->lock);
	if (index % PLACES >= device->table->sessions_end)
		device->table->sessions_end = index % PLACES + 1;
	struct session *session = &device->table->sessions[index % PLACES];
	*session = (struct session){.index = index, .remote = remote, .peer = peer, .born = born};
	memcpy(session->sending, sending, KEY);
	memcpy(session->receiving, receiving, KEY);
	session->is_initiator = (uint8_t)is_initiator;
	/* Only the end that answered waits for a first packet. */
	session->is_heard = (uint8_t)is_initiator;
	session->is_open = 1;
	pthread_rwlock_unlock(&device->lock);
}

void device_use(struct device *device, uint32_t peer, uint32_t index)
{
	pthread_rwlock_wrlock(&device->lock);
	device->table->peers[peer].session = index % PLACES;
	pthread_rwlock_unlock(&device->lock);
}

void device_discard(struct device *device, uint32_t peer)
{
	struct table *table = device->table;
	waiting_lock(&table->waiting);
	if (table->peers[peer].waiting)
		waiting_remove(&table->waiting, peer);
	table->peers[peer].waiting = 0;
	waiting_unlock(&table->waiting);
}

/* Writes one byte for each peer up to `count`: whether frames wait for a session with it. */
void device_has_waiting(const struct device *device, bool *has, uint32_t count)
{
	for (uint32_t peer = 0; peer < count; peer++)
		has[peer] = device->table->peers[peer].waiting;
}

void device_close(struct device *device, uint32_t index)
{
	pthread_rwlock_wrlock(&device->lock);
	struct session *session = &device->table->sessions[index % PLACES];
	struct peer *peer = &device->table->peers[session->peer];
	if (peer->session == index % PLACES)
		peer->session = NONE;
	OPENSSL_cleanse(session, sizeof *session);
	pthread_rwlock_unlock(&device->lock);
}

uint32_t device_sessions(const struct device *device, struct left *left)
{
	uint32_t count = 0;
	for (uint32_t place = 0; place < device->table->sessions_end; place++) {
		const struct session *session = &device->table->sessions[place];
		if (session->is_open)
			left[count++] = (struct left){
				session->index,
				session->remote,
				session->peer,
				session->is_initiator,
				device->table->peers[session->peer].session == place,
				0,
				session->born,
			};
	}
	return count;
}

/* Copies the traffic of all peers up to `count`. */
void device_traffic(const struct device *device, struct traffic *traffic, uint32_t count)
{
	for (uint32_t peer = 0; peer < count; peer++)
		traffic[peer] = device->table->peers[peer].traffic;
}

/* Sends an empty packet. */
void device_keep_alive(struct device *device, uint32_t peer)
{
	uint8_t message[MESSAGE_HEADER + MESSAGE_TAG];
	struct cipher *cipher = cipher_new();
	pthread_rwlock_rdlock(&device->lock);
	int64_t now = device_now();
	struct session *session = table_sending(device->table, peer, now);
	if (session) {
		const union address *to = &device->table->peers[peer].address;
		uint64_t number = __atomic_fetch_add(&session->sent, 1, __ATOMIC_SEQ_CST);
		cipher_seal(cipher, session->sending, session->remote, number, message, 0);
		sendto(device->udp, message, sizeof message, MSG_DONTWAIT, &to->any,
		       to->any.sa_family == AF_INET6 ? sizeof to->v6 : sizeof to->v4);
		traffic_sent(&device->table->peers[peer].traffic, 1, 0, now);
	}
	pthread_rwlock_unlock(&device->lock);
	cipher_free(cipher);
}

/* Sends a message of a handshake to any address. A full socket drops it: to wait would stop the timers of all peers. */
void device_reply(const struct device *device, const void *address, const void *message, uint32_t length)
{
	union address to = {0};
	memcpy(&to, address, sizeof to);
	sendto(device->udp, message, length, MSG_DONTWAIT, &to.any,
	       to.any.sa_family == AF_INET6 ? sizeof to.v6 : sizeof to.v4);
}

/* The same to the current address of a peer. */
void device_send_message(struct device *device, uint32_t peer, const void *message, uint32_t length)
{
	pthread_rwlock_rdlock(&device->lock);
	const union address to = device->table->peers[peer].address;
	pthread_rwlock_unlock(&device->lock);
	if (__atomic_load_n(&device->cookies, __ATOMIC_RELAXED) < PEERS)
		__atomic_fetch_add(&device->cookies, 1, __ATOMIC_RELAXED);
	device_reply(device, &to, message, length);
}
