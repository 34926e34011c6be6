/* The source of `_AARCH64` in init_process.py, which describes the program. */
    ldr x1,[sp,#16]
    mov w19,#0
    mov w2,#10
1:  /* Parse argv[1], the program's PID. */
    ldrb w0,[x1],#1
    subs w0,w0,#48
    b.lo 2f
    madd w19,w19,w2,w0
    b 1b
2:  /* Put a signal set with all signals on the stack, and room for a wait status. */
    mov x0,#-1
    stp x0,x0,[sp,#-16]!
3:  /* Wait for a signal, and forward it unless it is SIGCHLD. */
    mov x0,sp
    mov x1,#0
    mov x2,#0
    mov x3,#8
    mov x8,#137
    svc #0
    tbnz w0,#31,4f
    cmp w0,#17
    b.eq 4f
    mov w1,w0
    mov w0,w19
    mov x8,#129
    svc #0
4:  /* Reap children. If the program is among them, compute its exit code. */
    mov x0,#-1
    add x1,sp,#8
    mov x2,#1
    mov x3,#0
    mov x8,#260
    svc #0
    cmp w0,#0
    b.le 3b
    cmp w0,w19
    b.ne 4b
    ldrb w0,[sp,#9]
    ldr w1,[sp,#8]
    ands w1,w1,#127
    b.eq 5f
    add w0,w1,#128
5:  /* Exit. */
    mov x8,#93
    svc #0
