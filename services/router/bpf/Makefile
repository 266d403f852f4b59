# The programs of the fast path: the same file for each kernel and each architecture with this byte order.
CLANG ?= clang
INCLUDES := -I/usr/include/$(shell uname -m)-linux-gnu

build/flow_cache.o: flow_cache.c $(wildcard *.h) Makefile
	@mkdir -p build
	$(CLANG) -O2 -g -fno-strict-aliasing -Wall -Wextra $(if $(WERROR),-Werror) -Wno-sign-compare -target bpf $(INCLUDES) -c $< -o $@.$$$$ && mv $@.$$$$ $@
