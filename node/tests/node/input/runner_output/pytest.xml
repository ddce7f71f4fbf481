<?xml version="1.0" encoding="utf-8"?><testsuites name="pytest tests"><testsuite name="pytest" errors="0" failures="2" skipped="0" tests="3" time="0.175" timestamp="2027-01-01T08:16:58.037827+00:00"><testcase classname="test_shop" name="test_passes" time="0.001" /><testcase classname="test_shop.TestOrders" name="test_billing" time="0.001"><failure message="AssertionError: an invoice is missing&#10;assert [1, 2] == [1, 2, 3]&#10;  &#10;  Right contains one more item: 3&#10;  Use -v to get more diff">self = &lt;test_shop.TestOrders object at 0x7ff4ec4b2ad0&gt;

    def test_billing(self):
        print("starting")
&gt;       assert [1, 2] == [1, 2, 3], "an invoice is missing"
E       AssertionError: an invoice is missing
E       assert [1, 2] == [1, 2, 3]
E         
E         Right contains one more item: 3
E         Use -v to get more diff

test_shop.py:5: AssertionError</failure></testcase><testcase classname="test_shop" name="test_refund" time="0.001"><failure message="TimeoutError: no refund arrived">def test_refund():
&gt;       try: {}["x"]
             ^^^^^^^
E       KeyError: 'x'

test_shop.py:7: KeyError

During handling of the above exception, another exception occurred:

    def test_refund():
        try: {}["x"]
&gt;       except KeyError: raise TimeoutError("no refund arrived")
                         ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
E       TimeoutError: no refund arrived

test_shop.py:8: TimeoutError</failure></testcase></testsuite></testsuites>