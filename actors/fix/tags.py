"""The tags and MsgTypes of FIX's session layer, by their names in the specification."""


class Tag:
    """The tags. They are plain integers and no enum, since they are looked up for every message."""

    BEGIN_SEQ_NO = 7
    END_SEQ_NO = 16
    MSG_SEQ_NUM = 34
    MSG_TYPE = 35
    NEW_SEQ_NO = 36
    POSS_DUP_FLAG = 43
    REF_SEQ_NUM = 45
    SENDER_COMP_ID = 49
    SENDER_SUB_ID = 50
    SENDING_TIME = 52
    TARGET_COMP_ID = 56
    TARGET_SUB_ID = 57
    TEXT = 58
    SIGNATURE = 89
    POSS_RESEND = 97
    ENCRYPT_METHOD = 98
    HEART_BT_INT = 108
    TEST_REQ_ID = 112
    ORIG_SENDING_TIME = 122
    GAP_FILL_FLAG = 123
    RESET_SEQ_NUM_FLAG = 141
    SENDER_LOCATION_ID = 142
    TARGET_LOCATION_ID = 143
    REF_TAG_ID = 371
    REF_MSG_TYPE = 372
    SESSION_REJECT_REASON = 373
    BUSINESS_REJECT_REF_ID = 379
    BUSINESS_REJECT_REASON = 380
    PASSWORD = 554
    NEXT_EXPECTED_MSG_SEQ_NUM = 789


HEARTBEAT, TEST_REQUEST, RESEND_REQUEST, REJECT, SEQUENCE_RESET, LOGOUT, LOGON = "012345A"
BUSINESS_REJECT = "j"
