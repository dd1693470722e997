-- The path of a delivered order in mixes/warehouse.py, with the same checks, indexes and events.
-- Each command is one function, and so one round trip and one transaction.

CREATE TABLE staff (name text PRIMARY KEY, role text NOT NULL);
CREATE TABLE products (sku text PRIMARY KEY, price numeric NOT NULL);
CREATE TABLE stock (
    sku text,
    site text,
    on_hand int NOT NULL,
    reserved int NOT NULL DEFAULT 0 CHECK (reserved <= on_hand),
    PRIMARY KEY (sku, site)
) WITH (fillfactor = 70);
CREATE TABLE orders (
    id text PRIMARY KEY,
    customer text NOT NULL,
    site text NOT NULL,
    address text[] NOT NULL,
    status text NOT NULL DEFAULT 'reserved',
    placed_at timestamptz NOT NULL DEFAULT now(),
    due_at timestamptz, -- when it expires, or is chased; none is due during a run
    receipt text,
    carrier text,
    weight_kg numeric,
    tracking text,
    cost numeric
);
CREATE INDEX ON orders (customer);
CREATE INDEX ON orders (site, status);
CREATE INDEX ON orders (due_at) WHERE due_at IS NOT NULL;
CREATE TABLE lines (order_id text, sku text, units int NOT NULL, price numeric NOT NULL, PRIMARY KEY (order_id, sku));
CREATE TABLE scans (order_id text, at timestamptz, place text, PRIMARY KEY (order_id, at, place));
CREATE TABLE unbilled (carrier text, order_id text, cost numeric NOT NULL, PRIMARY KEY (carrier, order_id));
CREATE TABLE events (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, order_id text NOT NULL, body jsonb NOT NULL);
CREATE TABLE jobs (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    kind text NOT NULL,
    order_id text NOT NULL,
    body jsonb NOT NULL,
    attempts int NOT NULL DEFAULT 0,
    leased_until timestamptz NOT NULL DEFAULT '-infinity'
);

CREATE FUNCTION need(caller text, needed text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM staff WHERE name = caller AND role IN (needed, 'manager')) THEN
        RAISE insufficient_privilege;
    END IF;
END $$;

-- Follows the UPDATE that has locked an order and changed its status, if it had the expected one.
CREATE FUNCTION announce(changed orders) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF changed.id IS NULL THEN
        RAISE 'the order has another status';
    END IF;
    INSERT INTO events (order_id, body) VALUES (changed.id, jsonb_build_object('status', changed.status));
END $$;

CREATE FUNCTION move_stock(key text, at_site text, on_hand_by int, reserved_by int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    line lines;
BEGIN
    -- All orders lock their rows in the same order, so none can deadlock.
    FOR line IN SELECT * FROM lines WHERE order_id = key ORDER BY sku LOOP
        UPDATE stock SET on_hand = on_hand + on_hand_by * line.units, reserved = reserved + reserved_by * line.units
        WHERE sku = line.sku AND site = at_site;
    END LOOP;
END $$;

CREATE FUNCTION enqueue(job_kind text, key text, job_body jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO jobs (kind, order_id, body) VALUES (job_kind, key, job_body);
    NOTIFY jobs;
END $$;

-- Commands

CREATE FUNCTION place(caller text, key text, buyer text, at_site text, ship_to text[], cart jsonb, hold interval)
RETURNS timestamptz LANGUAGE plpgsql AS $$
BEGIN
    PERFORM need(caller, 'service');
    INSERT INTO orders (id, customer, site, address, due_at) VALUES (key, buyer, at_site, ship_to, now() + hold);
    INSERT INTO lines
    SELECT key, item.sku, item.units::int, (SELECT price FROM products WHERE sku = item.sku)
    FROM jsonb_each(cart) AS item (sku, units);
    PERFORM move_stock(key, at_site, 0, 1);
    INSERT INTO events (order_id, body) VALUES (key, jsonb_build_object('customer', buyer, 'lines', cart));
    RETURN now();
END $$;

CREATE FUNCTION pay(caller text, key text, card text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    changed orders;
    amount numeric := (SELECT sum(price * units) FROM lines WHERE order_id = key);
BEGIN
    PERFORM need(caller, 'service');
    UPDATE orders SET status = 'paying', due_at = NULL WHERE id = key AND status = 'reserved' RETURNING * INTO changed;
    PERFORM announce(changed);
    PERFORM enqueue('charge', key, jsonb_build_object('card', card, 'amount', amount));
END $$;

CREATE FUNCTION pick(caller text, key text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    changed orders;
BEGIN
    PERFORM need(caller, 'picker');
    UPDATE orders SET status = 'picked' WHERE id = key AND status = 'paid' RETURNING * INTO changed;
    PERFORM announce(changed);
END $$;

CREATE FUNCTION pack(caller text, key text, by_carrier text, kg numeric) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    changed orders;
BEGIN
    PERFORM need(caller, 'picker');
    UPDATE orders SET status = 'labelling', carrier = by_carrier, weight_kg = kg
    WHERE id = key AND status = 'picked' RETURNING * INTO changed;
    PERFORM announce(changed);
    PERFORM enqueue('label', key, jsonb_build_object('carrier', by_carrier, 'to', changed.address, 'weight_kg', kg));
END $$;

CREATE FUNCTION hand_over(caller text, key text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    changed orders;
BEGIN
    PERFORM need(caller, 'picker');
    UPDATE orders SET status = 'shipped', due_at = now() + interval '14 days'
    WHERE id = key AND status = 'labelled' RETURNING * INTO changed;
    PERFORM announce(changed);
    PERFORM move_stock(key, changed.site, -1, -1);
    INSERT INTO unbilled VALUES (changed.carrier, key, changed.cost);
END $$;

CREATE FUNCTION scanned(caller text, key text, seen_at timestamptz, seen_in text, is_delivered boolean)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    changed orders;
BEGIN
    PERFORM need(caller, 'service');
    INSERT INTO scans VALUES (key, seen_at, seen_in) ON CONFLICT DO NOTHING;
    IF is_delivered THEN
        UPDATE orders SET status = 'delivered', due_at = NULL
        WHERE id = key AND status = 'shipped' RETURNING * INTO changed;
        PERFORM announce(changed) WHERE FOUND;
    END IF;
END $$;

-- The worker's requests

CREATE FUNCTION lease(most int) RETURNS SETOF jobs LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY
    UPDATE jobs SET leased_until = now() + interval '30 seconds', attempts = attempts + 1
    WHERE id = ANY (ARRAY(SELECT id FROM jobs WHERE leased_until < now() ORDER BY id LIMIT most FOR UPDATE SKIP LOCKED))
    RETURNING *;
END $$;

CREATE FUNCTION finish(job_id bigint, reference text, fee numeric) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    job jobs;
    changed orders;
BEGIN
    DELETE FROM jobs WHERE id = job_id RETURNING * INTO job;
    IF NOT FOUND THEN
        RETURN; -- The first result wins.
    ELSIF job.kind = 'charge' THEN
        UPDATE orders SET status = 'paid', receipt = reference WHERE id = job.order_id RETURNING * INTO changed;
    ELSE
        UPDATE orders SET status = 'labelled', tracking = reference, cost = fee
        WHERE id = job.order_id RETURNING * INTO changed;
    END IF;
    PERFORM announce(changed);
    PERFORM pg_notify('results', job.order_id);
END $$;
