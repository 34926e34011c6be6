/* The source of `_ARM` in init_process.py, which describes the program. */
.arch armv6
.arm
    ldr r1,[sp,#8]
    mov r4,#0
    mov r2,#10
1:  /* Parse argv[1], the program's PID. */
    ldrb r0,[r1],#1
    subs r0,r0,#48
    blo 2f
    mla r4,r2,r4,r0
    b 1b
2:  /* Put a signal set with all signals on the stack, and room for a wait status. */
    mvn r0,#0
    mvn r1,#0
    push {r0-r3}
3:  /* Wait for a signal, and forward it unless it is SIGCHLD. */
    mov r0,sp
    mov r1,#0
    mov r2,#0
    mov r3,#8
    mov r7,#177
    svc #0
    cmp r0,#0
    blt 4f
    cmp r0,#17
    beq 4f
    mov r1,r0
    mov r0,r4
    mov r7,#37
    svc #0
4:  /* Reap children. If the program is among them, compute its exit code. */
    mvn r0,#0
    add r1,sp,#8
    mov r2,#1
    mov r3,#0
    mov r7,#114
    svc #0
    cmp r0,#0
    ble 3b
    cmp r0,r4
    bne 4b
    ldrb r0,[sp,#9]
    ldr r1,[sp,#8]
    ands r1,r1,#127
    addne r0,r1,#128
    mov r7,#1
    svc #0
