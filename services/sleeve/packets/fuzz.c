/* Random input for all code that reads packets: fuzz SEED COUNT. An error ends the program with a message of the
 * sanitizers or of `check`. Half of the input is nearly right, so that it gets past the first checks. */
#include "incoming.c"
#include "outgoing.c"

#include <fcntl.h>
#include <linux/virtio_net.h>
#include <stdio.h>

#define check(condition) \
	do { \
		if (!(condition)) { \
			fprintf(stderr, "line %d, input %ld: %s\n", __LINE__, input, #condition); \
			exit(1); \
		} \
	} while (0)

enum { BEFORE = sizeof(struct virtio_net_hdr), LONGEST = 65535 };

static uint64_t state;
static long input;

/* xorshift64* */
static uint32_t draw(uint32_t below)
{
	state ^= state >> 12;
	state ^= state << 25;
	state ^= state >> 27;
	return (uint32_t)((state * 0x2545f4914f6cdd1dull) >> 33) % below;
}

static void draw_bytes(uint8_t *bytes, int length)
{
	for (int at = 0; at < length; at++)
		bytes[at] = (uint8_t)draw(256);
}

static void damage(uint8_t *bytes, int length)
{
	for (uint32_t changes = draw(4); changes && length; changes--)
		bytes[draw(draw(2) ? (uint32_t)length : length < 60 ? (uint32_t)length : 60)] = (uint8_t)draw(256);
}

/* A packet of TCP with 20 to 60 bytes of header. */
static int tcp_packet(uint8_t *packet, int payload)
{
	bool is_v6 = draw(2);
	int start = is_v6 ? 40 : 20, tcp = 20 + 4 * (int)draw(11), length = start + tcp + payload;
	memset(packet, 0, (size_t)(start + tcp));
	packet[0] = is_v6 ? 0x60 : 0x45;
	if (is_v6) {
		put16(packet + 4, (unsigned)(length - 40));
		packet[6] = IP_TCP;
		packet[8] = 0xfd;
	} else {
		put16(packet + 2, (unsigned)length);
		packet[9] = IP_TCP;
		packet[12] = 10;
		put_sum(packet + 10, (uint16_t)~ip_sum(packet, 20, 0));
	}
	packet[start + 12] = (uint8_t)(tcp / 4 << 4);
	packet[start + 13] = TCP_ACK;
	draw_bytes(packet + start + tcp, payload < 64 ? payload : 64);
	put_sum(packet + start + 16, (uint16_t)~ip_sum(packet + start, length - start, ip_pseudo_sum(packet, is_v6, length - start)));
	return length;
}

/* Asks twice, as a process and the next one may do. */
static int merge_take(struct merge *merge, uint8_t **frame)
{
	int length = merge_frame(merge, frame);
	check(merge_frame(merge, frame) == length);
	merge_clear(merge);
	return length;
}

/* What the TUN device gives is divided, and merged again. Both have the same payload. */
static void fuzz_split(uint8_t *frame, uint8_t *packet, struct merge *merge)
{
	struct split split;
	struct ip whole, ip;
	int payload = draw(64) ? (int)draw(3000) : (int)draw(LONGEST - 200), size = 1 + (int)draw(1500);
	int length = tcp_packet(frame + BEFORE, payload);
	bool is_v6 = frame[BEFORE] >> 4 == 6, is_damaged = draw(2);
	struct virtio_net_hdr offload = {
		.gso_type = is_v6 ? VIRTIO_NET_HDR_GSO_TCPV6 : VIRTIO_NET_HDR_GSO_TCPV4, .gso_size = (uint16_t)size};
	if (!draw(4))
		offload = (struct virtio_net_hdr){
			.flags = VIRTIO_NET_HDR_F_NEEDS_CSUM, .csum_start = is_v6 ? 40 : 20, .csum_offset = 16};
	memcpy(frame, &offload, BEFORE);
	if (is_damaged)
		damage(frame, BEFORE + length);
	if (!split_begin(&split, frame, BEFORE + length - (is_damaged ? (int)draw(100) % length : 0))) {
		check(is_damaged || !payload);
		return;
	}
	check(ip_parse(frame + BEFORE, length, &whole));
	int longest = split_longest(&split), next, found = 0, merged = 0;
	uint8_t *out;
	while ((next = split_next(&split, packet))) {
		check(next <= longest);
		check(ip_parse(packet, next, &ip) && ip.length == next);
		found += next - split.header;
		if (!merge_add(merge, packet, &ip)) {
			merged += merge_take(merge, &out) - BEFORE - split.header;
			check(merge_add(merge, packet, &ip));
		}
	}
	merged += merge_take(merge, &out) - BEFORE - split.header;
	check(found == whole.length - split.header);
	check(merged == found);
}

/* A connection without an end: no frame is longer than an IP packet can be. */
static void fuzz_merge(uint8_t *packet, struct merge *merge)
{
	struct ip ip;
	int length = tcp_packet(packet, 1 + (int)draw(1400));
	bool is_v6 = packet[0] >> 4 == 6;
	check(ip_parse(packet, length, &ip) && ip.tcp);
	uint8_t *tcp = packet + ip.header, *out;
	for (int step = 0; step < 100; step++) {
		if (!merge_add(merge, packet, &ip)) {
			int taken = merge_take(merge, &out);
			check(taken <= BEFORE + LONGEST && taken + ip.length - ip.tcp > LONGEST);
			check(merge_add(merge, packet, &ip));
		}
		put32(tcp + 4, get32(tcp + 4) + (uint32_t)(length - ip.tcp));
		put_sum(tcp + 16, 0);
		put_sum(tcp + 16, (uint16_t)~ip_sum(tcp, length - ip.header, ip_pseudo_sum(packet, is_v6, length - ip.header)));
		if (!is_v6) {
			put16(packet + 4, get16(packet + 4) + 1u);
			put_sum(packet + 10, 0);
			put_sum(packet + 10, (uint16_t)~ip_sum(packet, 20, 0));
		}
	}
	merge_take(merge, &out);
}

static const uint8_t vxlan[ENVELOPE] = {[0] = 0x45, [9] = 17, [12] = 10, [22] = VXLAN_PORT >> 8, [23] = VXLAN_PORT & 0xff, [28] = 8};

/* Datagrams from the network: noise, forged ones, and true ones with any content. */
static void fuzz_receive(struct device *device, struct incoming *incoming, struct cipher *cipher)
{
	struct session *session = &device->table->sessions[5];
	uint8_t *message = incoming->batch, *text = message + MESSAGE_HEADER;
	int length = (int)draw(draw(2) ? 60 : draw(16) ? 1500 : 60000);
	int64_t *last_received = &device->table->peers[0].traffic.last_received;
	*last_received = incoming->authentic = 0;
	int64_t now = device_now();
	if (!draw(4)) {
		draw_bytes(message, length);
		receive(device, incoming, message, length, now);
		check(!*last_received && !incoming->authentic);
		return;
	}
	/* Addresses that no peer owns belong to this node. */
	device->table->ranges[0].first[15] = (uint8_t)draw(2);
	if (draw(2)) {
		length = tcp_packet(text + ENVELOPE, length);
		envelope_write(text, vxlan, length);
		length += ENVELOPE;
	} else if (draw(2))
		length = tcp_packet(text, length);
	else
		draw_bytes(text, length);
	damage(text, length);
	/* A cipher must notice that the key is another one. */
	if (!draw(8))
		session->receiving[draw(KEY)]++;
	int sealed = cipher_seal(cipher, session->receiving, session->index, session->sent++, message, length);
	bool is_forged = draw(2);
	if (is_forged && draw(8))
		message[draw((uint32_t)sealed)] ^= (uint8_t)(1 + draw(255));
	else if (is_forged)
		/* A type that WireGuard does not have. */
		message[0] = (uint8_t)(MESSAGE_DATA + 1 + draw(2));
	receive(device, incoming, message, sealed, now);
	check(is_forged == !*last_received);
	check(incoming->authentic == (is_forged ? 0 : sealed));
	if (!draw(8))
		deliver(device, &incoming->merge);
}

/* Frames for a peer become datagrams of one length, which the peer can open. */
static void fuzz_send(struct device *device, struct outgoing *outgoing)
{
	uint8_t *frame = outgoing->frame;
	struct session *session = &device->table->sessions[5];
	int length = tcp_packet(frame + BEFORE, (int)draw(draw(8) ? 3000 : 60000)), size = 1 + (int)draw(1500);
	bool is_v6 = frame[BEFORE] >> 4 == 6;
	struct virtio_net_hdr offload = {
		.gso_type = is_v6 ? VIRTIO_NET_HDR_GSO_TCPV6 : VIRTIO_NET_HDR_GSO_TCPV4, .gso_size = (uint16_t)size};
	if (draw(2))
		memset(&offload, 0, sizeof offload);
	memcpy(frame, &offload, BEFORE);
	if (!draw(4))
		damage(frame, BEFORE + length);
	memcpy(device->table->peers[0].envelope, vxlan, draw(2) ? ENVELOPE : 0);
	device->table->ranges[0].first[15] = 0;
	send_frame(device, outgoing, BEFORE + length);
	if (draw(8))
		return;
	check(outgoing->used <= LONGEST_BATCH && outgoing->count <= MOST_DATAGRAMS);
	int count = 0;
	for (int at = 0; at < outgoing->used; at += outgoing->each, count++) {
		int left = outgoing->used - at, whole = left < outgoing->each ? left : outgoing->each;
		check(message_parse(outgoing->batch + at, whole).type == MESSAGE_DATA);
		check(cipher_open(outgoing->cipher, session->sending, outgoing->batch + at, whole, outgoing->batch + at + MESSAGE_HEADER) >= 0);
	}
	check(count == outgoing->count);
	outgoing->used = outgoing->count = 0;
	outgoing->is_full = false;
}

/* The window against a list of all numbers. */
static void fuzz_window(void)
{
	enum { COUNT = 3 * WINDOW };
	static uint8_t seen[COUNT];
	static struct session session;
	memset(seen, 0, sizeof seen);
	memset(&session, 0, sizeof session);
	uint32_t newest = 0;
	for (int step = 0; step < 200; step++) {
		uint32_t number = draw(4) ? (newest + draw(8)) % COUNT : draw(COUNT);
		bool is_old = newest > number && newest - number >= WINDOW - 64;
		check(window_is_new(&session, number) == (!seen[number] && !is_old));
		if (window_is_new(&session, number)) {
			window_add(&session, number);
			seen[number] = 1;
			newest = number > newest ? number : newest;
		}
	}
}

int main(int count, char **arguments)
{
	if (count != 3)
		return 2;
	state = strtoull(arguments[1], NULL, 10) * 2 + 1;
	long inputs = strtol(arguments[2], NULL, 10);

	static struct merge merge;
	uint8_t *frame = malloc(BEFORE + LONGEST), *packet = malloc(LONGEST);
	static struct table memory;
	struct table *table = &memory;
	struct device device = {.table = table, .tun = open("/dev/null", O_WRONLY), .udp = -1, .events = -1};
	struct incoming *incoming = incoming_open(&device, calloc(1, sizeof *incoming));
	struct cipher *cipher = cipher_new();
	struct outgoing *outgoing = outgoing_open(&device, calloc(1, sizeof *outgoing));
	table->mtu = 1420;
	/* 0.0.0.0 is the destination of `vxlan`. */
	table->host_count = 1;
	memset(table->hosts[0] + 10, 0xff, 2);
	table->peers[0].session = 5;
	table->peers[0].address.v4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	table->sessions_end = 6;
	table->range_count = 1;
	memset(table->ranges[0].last, 0xff, 16);
	table->sessions[5] = (struct session){.index = PLACES * 3 + 5, .is_open = 1};
	draw_bytes(table->sessions[5].sending, KEY);
	draw_bytes(table->sessions[5].receiving, KEY);

	for (input = 0; input < inputs; input++) {
		/* The session never gets too old. */
		table->sessions[5].born = device_now();
		if (input % 100 == 0)
			fuzz_window();
		else if (input % 100 == 1)
			fuzz_merge(packet, &merge);
		else if (input % 3 == 0)
			fuzz_send(&device, outgoing);
		else if (input % 3 == 1)
			fuzz_split(frame, packet, &merge);
		/* Any host can send these, so each input has one. */
		fuzz_receive(&device, incoming, cipher);
	}
	printf("%ld inputs\n", inputs);
	cipher_free(cipher);
	outgoing_close(outgoing);
	incoming_close(incoming);
	free(outgoing);
	free(incoming);
	free(packet);
	free(frame);
	return 0;
}
